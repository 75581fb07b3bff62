//! Passes that put one question to a traced type: which names it takes, and what it does without one.

use super::{Plan, PositionGroup, PositionId, RequestedVariant, TypeId};

/// The way from the outermost value to a struct or an enum.
#[derive(Clone, Debug, Default)]
pub(crate) struct Route {
    pub(crate) positions: Vec<PositionId>,
    pub(crate) variants: Vec<(TypeId, u32)>,
    /// True to fill options and lists beside the route too, for types that refuse empty ones.
    pub(crate) is_wide: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeKind {
    /// Builds a value without this field. Each `variation` above 0 changes some of the other samples.
    Omit { group: PositionGroup, field: Option<u32>, variation: u8 },
    /// Offers a struct a field that it does not have.
    UnknownField(PositionGroup),
    /// Offers an enum the variant with this number.
    VariantAt(TypeId, u32),
    /// Offers an enum the variant with this name.
    VariantNamed(TypeId, &'static str),
}

#[derive(Debug)]
pub(crate) struct Probe {
    route: Route,
    pub(crate) kind: ProbeKind,
    /// Set if the type has accepted what it was offered, to a hash of the variant that it chose.
    pub(crate) accepted: Option<u64>,
}

impl Plan {
    /// Begins a pass that learns nothing of the shape.
    pub(crate) fn begin_probe(&mut self, route: Route, kind: ProbeKind) {
        self.probe = Some(Probe { route, kind, accepted: None });
        self.pass += 1;
        self.time = 0;
    }

    pub(crate) fn probe_kind(&self) -> Option<ProbeKind> {
        self.probe.as_ref().map(|probe| probe.kind)
    }

    pub(crate) fn accept_probe(&mut self, accepted: Option<u64>) {
        if let Some(probe) = &mut self.probe {
            probe.accepted = accepted;
        }
    }

    /// Returns the distance from the usual sample of a position or an enum. Most stay, since a type may
    /// refuse all others.
    pub(super) fn variation(&self, of: usize) -> usize {
        match self.probe_kind() {
            Some(ProbeKind::Omit { variation: 1, .. }) => 1,
            Some(ProbeKind::Omit { variation: round @ 2.., .. })
                if of % 8 == usize::from(round % 8) =>
            {
                1 + usize::from(round - 2) / 8
            }
            _ => 0,
        }
    }

    /// Returns false if a probe needs only the smallest value at this position.
    pub(crate) fn explores(&self, position: PositionId) -> bool {
        self.probe
            .as_ref()
            .is_none_or(|probe| probe.route.is_wide || probe.route.positions.contains(&position))
    }

    /// Varies only among variants without content, since another may hold its own enum.
    fn varied_variant(&self, ty: TypeId) -> Option<u32> {
        let base = self.types[ty].base?;
        let varied = base as usize + self.variation(ty);
        let requested = self.types[ty].variants.get(varied).and_then(|variant| variant.requested);
        Some(if requested == Some(RequestedVariant::Unit) { varied as u32 } else { base })
    }

    /// Returns the variant that a probe needs of this enum.
    pub(super) fn probed_variant(&self, probe: &Probe, ty: TypeId, explore: bool) -> Option<u32> {
        match probe.kind {
            ProbeKind::VariantAt(probed, _) | ProbeKind::VariantNamed(probed, _)
                if probed == ty =>
            {
                Some(0)
            }
            _ => {
                let on_route =
                    probe.route.variants.iter().find(|(passed, _)| explore && *passed == ty);
                on_route.map(|(_, variant)| *variant).or_else(|| self.varied_variant(ty))
            }
        }
    }
}
