//! Chains stages and an end into a pipeline, and checks that their types fit.

use std::{
    fmt::Debug,
    hash::{DefaultHasher, Hash, Hasher},
    ops::ControlFlow::{self, Break, Continue},
    sync::Arc,
    time::Duration,
};

use futures::{
    FutureExt,
    future::{self, BoxFuture},
};

use super::{
    End, ItemFailure, Pipeline, Pipelines,
    source::{Item, Source, SourceParts},
    stage::StageRunner,
};
use crate::{
    functions::{Caller, StageCaller},
    schema::Sent,
};

/// The default time for which an item is retried at one stage.
const RETRY_FOR: Duration = Duration::from_secs(300);
/// The most calls of one source at one handler, unless the stage has a concurrency.
const CONCURRENCY: usize = 64;

/// Consecutive steps of a pipeline, which turn an item's value from an `A` into a `B`.
pub(super) type Steps<A, B> =
    Arc<dyn Fn(Arc<Item>, A) -> BoxFuture<'static, Result<B, ItemFailure>> + Send + Sync>;

pub(super) type KeyHasher<In> = Arc<dyn Fn(&In) -> u64 + Send + Sync>;

/// A function as a step of a pipeline. Any [`Caller`] converts into one.
///
/// The caller's timeout, requirements and preferred tags apply to each attempt.
///
/// # Load
/// The source spreads items over the handlers, oldest first. Preferred handlers are filled first,
/// and by default the source's own is last. A handler gets two items at first, and then as many as
/// it would finish in three quarters of the timeout, by its latest response. If single calls take
/// so long that this share cannot grow, the source doubles it until a call times out, and tries
/// that again after five minutes. Each source adapts by itself.
///
/// # Broken handlers
/// A handler that panics or times out with several items, and responds to none, is only probed with
/// one item at a time. The pauses double: beside a working handler up to five minutes, otherwise up
/// to 2 s after a panic, or four times the timeout after a timeout. Beside a working handler, a stage's
/// probe is a copy of the item, which does not wait for it.
///
/// A run of bad items looks the same, until the handler responds to a later item. Without another
/// handler, the waiting items take turns as probes, the newest first, and only its own probes count
/// towards an item's `retry_for`. So such a run may take hours to fail if no good item follows. The
/// very first item can fail by three panics at a broken handler, if no other waits.
///
/// # Versions of a type
/// An item waits for a handler that has all the fields that it sets. Inside a type that travels as
/// JSON, a field is set unless it is `null` or an empty list or map. A renamed field counts as new
/// there, as does an integer that became a float.
#[derive(derive_more::Debug)]
#[debug("Stage({caller:?})")]
pub struct Stage<Req, Res, E = ()> {
    caller: Caller<Req, Res, E>,
    concurrency: usize,
}

impl<Req, Res, E> From<Caller<Req, Res, E>> for Stage<Req, Res, E> {
    fn from(caller: Caller<Req, Res, E>) -> Self {
        Self { caller, concurrency: CONCURRENCY }
    }
}

impl<Req, Res, E> Stage<Req, Res, E> {
    /// Sets the most items that this source gives one handler at a time: at least 1, and 64 by default.
    /// A handler gets fewer if it would not finish them within the timeout.
    ///
    /// `#[mosaik::pipeline]` sets this to the function's `concurrency`, if that is a literal.
    /// Otherwise the source learns a lower limit from the handler's refusals.
    #[must_use]
    pub fn with_concurrency(self, items: usize) -> Self {
        Self { concurrency: items.max(1), ..self }
    }
}

impl<Req: Sent + Send, Res: Sent + Send, E: Sent + Debug> Stage<Req, Res, E> {
    pub(super) fn add_to(self, parts: &mut SourceParts) -> Steps<Req, Res> {
        let runner =
            StageRunner::new(StageCaller::new(self.caller), parts.stages.len(), self.concurrency);
        parts.stages.push(runner.clone());

        Arc::new(move |item, request| {
            let runner = runner.clone();
            async move { runner.run::<Req, Res, E>(&item, request).await }.boxed()
        })
    }
}

/// Builds a [`Pipeline`] from `In` to `Out`, whose latest stage returns `Last`. Created by
/// [`Pipelines::builder`].
///
/// ```
/// use mosaik::{functions::Caller, pipelines::{End, Pipeline}};
///
/// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
/// let functions = network.functions();
/// let parse: Caller<String, Result<u64, String>> = functions.caller().with_function_id("parse").build();
/// let store: Caller<u64, ()> = functions.caller().with_function_id("store").build();
///
/// let lines: Pipeline<String, Result<(), String>> =
///     network.pipelines().builder("import").through(parse).open(End::function(store));
///
/// let receipt = lines.submit("17".into()).await?;
/// assert_eq!(receipt.await?, Ok(()));
/// # Ok(())
/// # }
/// ```
#[derive(derive_more::Debug)]
#[debug("Builder({})", parts.name)]
#[must_use = "nothing runs before `open`"]
pub struct Builder<In, Last, Out> {
    parts: SourceParts,
    key: KeyHasher<In>,
    /// They break with a refusal.
    steps: Steps<In, ControlFlow<Out, Last>>,
}

impl<In: Send + 'static, Out: Send + 'static> Builder<In, In, Out> {
    pub(super) fn new(node: Pipelines, name: &str) -> Self {
        Self {
            parts: SourceParts {
                node,
                name: name.into(),
                retry_for: RETRY_FOR,
                stages: Vec::new(),
                group: None,
            },
            key: Arc::new(|_| 0),
            steps: Arc::new(|_, value| future::ok(Continue(value)).boxed()),
        }
    }
}

impl<In: Send + 'static, Last: Send + 'static, Out: Send + 'static> Builder<In, Last, Out> {
    /// Keeps only items with equal keys in order, so that the others can pass a slow one. By default, all
    /// items keep their order.
    pub fn with_key<K: Hash>(self, key: impl Fn(&In) -> K + Send + Sync + 'static) -> Self {
        Self { key: Arc::new(move |item| hash_key(&key(item))), ..self }
    }

    /// Sets the time for which an item is retried at a stage that fails. Default: five minutes. The wait
    /// for a handler does not count, nor does the item's first timeout.
    pub fn with_retry_for(mut self, time: Duration) -> Self {
        self.parts.retry_for = time;
        self
    }

    /// Adds a stage. The function's own error is retried. If its response is a `Result`, and the next step
    /// takes the value in that, an `Err` refuses the item.
    pub fn through<Req, Res, E>(self, stage: impl Into<Stage<Req, Res, E>>) -> Builder<In, Res, Out>
    where
        Last: StageOutput<Req, Out>,
        Req: Sent + Send,
        Res: Sent + Send,
        E: Sent + Debug,
    {
        self.__through(stage.into(), Last::pass)
    }

    /// Adds the end, and opens the pipeline with this node as its source.
    pub fn open<Arg, Ret>(self, end: End<Arg, Ret>) -> Pipeline<In, Out>
    where
        Last: StageOutput<Arg, Out>,
        Arg: Send + 'static,
        Ret: EndOutput<Out> + Send + 'static,
    {
        self.__open(end, Last::pass, Ret::finish)
    }

    /// Like [`Self::through`]. The macro checks the types itself, so that an error can name both stages.
    #[doc(hidden)]
    pub fn __through<Req: Sent + Send, Res: Sent + Send, E: Sent + Debug>(
        mut self,
        stage: Stage<Req, Res, E>,
        pass: fn(Last) -> ControlFlow<Out, Req>,
    ) -> Builder<In, Res, Out> {
        let stage = stage.add_to(&mut self.parts);
        Builder { parts: self.parts, key: self.key, steps: chain(self.steps, pass, stage) }
    }

    /// Like [`Self::open`], for the macro.
    #[doc(hidden)]
    pub fn __open<Arg: Send + 'static, Ret: Send + 'static>(
        mut self,
        end: End<Arg, Ret>,
        pass: fn(Last) -> ControlFlow<Out, Arg>,
        finish: fn(Ret) -> Out,
    ) -> Pipeline<In, Out> {
        let all = chain(self.steps, pass, in_key_order((end.0)(&mut self.parts)));
        let steps: Steps<In, Out> = Arc::new(move |item, value| {
            let outcome = all(item, value).map(move |outcome| match outcome? {
                Continue(returned) => Ok(finish(returned)),
                Break(refusal) => Ok(refusal),
            });
            outcome.boxed()
        });

        Pipeline { source: Source::start(self.parts), key: self.key, steps }
    }
}

/// Appends a step, which a refused item skips.
fn chain<
    In: 'static,
    Last: Send + 'static,
    Req: Send + 'static,
    Res: 'static,
    Out: Send + 'static,
>(
    earlier: Steps<In, ControlFlow<Out, Last>>,
    pass: fn(Last) -> ControlFlow<Out, Req>,
    next: Steps<Req, Res>,
) -> Steps<In, ControlFlow<Out, Res>> {
    Arc::new(move |item, value| {
        let earlier = earlier(item.clone(), value);
        let next = next.clone();
        Box::pin(async move {
            match earlier.await?.map_continue(pass) {
                Continue(Continue(request)) => next(item, request).await.map(Continue),
                Continue(Break(refusal)) | Break(refusal) => Ok(Break(refusal)),
            }
        })
    })
}

/// Makes a step wait for the earlier items of its key.
fn in_key_order<Arg: Send + 'static, Ret: 'static>(step: Steps<Arg, Ret>) -> Steps<Arg, Ret> {
    Arc::new(move |item, value| {
        let step = step.clone();
        Box::pin(async move {
            item.wait_for_key().await;
            step(item, value).await
        })
    })
}

/// Returns the hash by which a source compares keys.
pub fn hash_key(key: &(impl Hash + ?Sized)) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}

/// The response of a stage whose next step takes `Next`: that type itself, or a `Result` of it whose error
/// converts into that of the pipeline's result `Out`.
#[diagnostic::on_unimplemented(
    message = "a stage returns `{Self}`, but the next step takes `{Next}`",
    note = "return `{Next}`, or a `Result` of it whose error converts into that of `{Out}`"
)]
pub trait StageOutput<Next, Out> {
    /// Continues with the input of the next step, or breaks with a refusal.
    fn pass(output: Self) -> ControlFlow<Out, Next>;
}

impl<T, Out> StageOutput<T, Out> for T {
    fn pass(output: Self) -> ControlFlow<Out, T> {
        Continue(output)
    }
}

impl<T, Refusal: Into<E>, U, E> StageOutput<T, Result<U, E>> for Result<T, Refusal> {
    fn pass(output: Self) -> ControlFlow<Result<U, E>, T> {
        match output {
            Ok(value) => Continue(value),
            Err(refusal) => Break(Err(refusal.into())),
        }
    }
}

/// The response of the end of a pipeline whose result is `Out`: that type itself, or the value in its `Ok`.
#[diagnostic::on_unimplemented(
    message = "the end returns `{Self}`, but the pipeline returns `{Out}`"
)]
pub trait EndOutput<Out> {
    /// Returns the pipeline's result.
    fn finish(output: Self) -> Out;
}

impl<T> EndOutput<T> for T {
    fn finish(output: Self) -> T {
        output
    }
}

impl<T, E> EndOutput<Result<T, E>> for T {
    fn finish(output: Self) -> Result<T, E> {
        Ok(output)
    }
}
