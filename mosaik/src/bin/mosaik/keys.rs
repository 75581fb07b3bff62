//! The keys of groups that the command line gives.

use std::{collections::BTreeSet, env};

use anyhow::{anyhow, bail};
use mosaik::{
    UniqueId,
    groups::GroupKey,
    inspect::{GroupOverview, InspectError, InspectRefusal, Overview, ShardedOverview, Survey},
    private::command::{group_id, service_id},
    shards::OperatorKey,
};

use crate::{args::KeyArgs, files, observer::Observer, output::Output, select};

pub struct GroupKeys {
    from_files: Vec<UniqueId>,
    from_variable: Option<UniqueId>,
    /// The key that a program without one in its code would have under the same settings.
    of_node: UniqueId,
    out: Output,
}

impl GroupKeys {
    pub fn read(observer: &Observer, args: &KeyArgs, out: &Output) -> anyhow::Result<Self> {
        let from_files =
            args.key_file.iter().map(|path| files::read_secret(path, out).map(UniqueId::from));

        let variable = env::var_os("MOSAIK_GROUP_KEY").filter(|key| !key.is_empty());
        let from_variable = match variable {
            Some(key) => {
                let key = key
                    .into_string()
                    .map_err(|_| anyhow!("MOSAIK_GROUP_KEY is not text; set it as UTF-8"))?;
                Some(UniqueId::from(files::secret("MOSAIK_GROUP_KEY", &key, out)?))
            }
            None => None,
        };

        Ok(Self {
            from_files: from_files
                .chain(observer.group_key.map(|key| Ok(*key.secret())))
                .chain(observer.rotated_keys.iter().flat_map(|rotated| rotated.keys()).map(Ok))
                .collect::<Result<_, _>>()?,
            out: *out,
            from_variable,
            of_node: *observer.network.group_key().secret(),
        })
    }

    /// Like [`select::group`]. Of several groups with that name, it takes the one whose key is given.
    pub fn select<'a>(
        &self,
        overview: &'a Overview,
        wanted: &str,
    ) -> anyhow::Result<&'a GroupOverview> {
        select::group(overview, wanted).or_else(|error| {
            let keys = self.from_files.iter().chain(&self.from_variable).chain([&self.of_node]);
            let ids = Vec::from_iter(keys.map(|key| group_id(*key, wanted)));
            match Vec::from_iter(overview.groups.iter().filter(|group| ids.contains(&group.id)))[..]
            {
                [group] => Ok(group),
                _ => Err(error),
            }
        })
    }

    /// Returns the id of the service whose hosts have reported, and its key. If none has reported yet, the key
    /// is the first that is given.
    pub fn of_service(
        &self,
        survey: &Survey,
        name: &str,
    ) -> anyhow::Result<(UniqueId, OperatorKey)> {
        let hosts = survey.reports().flat_map(|(_, report)| &report.hosts);
        let hosts = Vec::from_iter(hosts.filter(|host| host.name == name));
        let ids = BTreeSet::from_iter(hosts.iter().map(|host| host.id));

        // As for a group, a wrong key in the variable is not passed over.
        let keys =
            self.from_files.iter().chain([self.from_variable.as_ref().unwrap_or(&self.of_node)]);
        let mut keys = keys.map(|key| (service_id(*key, name), GroupKey::new(*key)));

        // No id follows from a rotated key.
        if let (Some(&id), 1) = (ids.first(), ids.len())
            && hosts.iter().all(|host| host.has_rotated_keys)
            && let Some((_, key)) = keys.next()
        {
            return Ok((id, OperatorKey::rotated(key, id)));
        }
        match keys.find(|(id, _)| ids.is_empty() || ids.contains(id)) {
            Some((id, key)) => Ok((id, key.into())),
            None => bail!(
                "{name} needs the key of its hosts, and none that is given fits: use --key-file or MOSAIK_GROUP_KEY"
            ),
        }
    }

    /// Returns the service of this name whose key is given, if it has one founding.
    pub fn select_service<'a>(
        &self,
        survey: &Survey,
        overview: &'a Overview,
        name: &str,
    ) -> anyhow::Result<(&'a ShardedOverview, OperatorKey)> {
        let (id, key) = self.of_service(survey, name)?;
        let service = overview.sharded.iter().find(|service| service.id == id);
        let service =
            service.ok_or_else(|| anyhow!("no host of {name} has reported; check the name"))?;

        select::ensure_one_founding(service)?;
        Ok((service, key))
    }

    /// Returns the keys that a group may have.
    fn of(&self, group: &GroupOverview) -> Vec<UniqueId> {
        let last = match group.is_collection {
            true => Some(select::name(&group.id, &group.name).as_str().into()),
            // A wrong key shows in the group's status during a rotation, so this is tried only for want of others.
            false => self.from_variable.or(self.from_files.is_empty().then_some(self.of_node)),
        };
        self.from_files.iter().copied().chain(last).collect()
    }

    /// Makes a request with each key in turn, until one is not refused as wrong.
    pub async fn try_each<T>(
        &self,
        group: &GroupOverview,
        mut request: impl AsyncFnMut(UniqueId) -> Result<T, InspectError>,
    ) -> anyhow::Result<T> {
        for key in self.of(group) {
            match request(key).await {
                Err(InspectError::Refused(InspectRefusal::WrongKey)) => {}
                Err(error @ InspectError::Field(_)) => return Err(anyhow!("{error} with --field")),
                outcome => {
                    if outcome.is_ok()
                        && !group.is_collection
                        && !self.from_files.is_empty()
                        && !self.from_files.contains(&key)
                    {
                        self.out.note(format_args!("{} accepts only MOSAIK_GROUP_KEY, and no key file; if you have replaced that key, \
                             its members lack --rotated-keys", group.title));
                    }
                    return Ok(outcome?);
                }
            }
        }

        if !group.is_collection && self.from_files.is_empty() && self.from_variable.is_none() {
            bail!("{} needs its key: use --key-file or MOSAIK_GROUP_KEY", group.title);
        }

        let refusal = anyhow!(InspectError::from(InspectRefusal::WrongKey));
        match &group.name {
            Some(name) if *name != group.title => Err(refusal.context(format!(
                "several groups are called {name}, and the key may be that of another"
            ))),
            _ => Err(refusal),
        }
    }
}
