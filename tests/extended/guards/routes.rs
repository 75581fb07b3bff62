//! The table of each kind of declaration on each route.

use futures::{FutureExt, future::LocalBoxFuture};
use mosaik::{
    Group, Network,
    collections::{ConnectStruct, Map},
    discovery::PeerInfo,
    functions::{Caller, Preference},
    groups::{Client, Connect, StateMachine},
    streams::{Consumer, Producer},
    tag,
    testing::simulate,
    tickets::TrustZone,
};
use mosaik_tests::secs;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{sleep, timeout};

use super::{InZone, StaffClients, StaffOnly, builder, issue, key, staff};

fn is_staff(peer: &PeerInfo) -> bool {
    peer.tags().contains(&tag!("staff"))
}

macro_rules! item_types {
    ($($name:ident($($options:tt)*);)*) => {$(
        #[mosaik::stream("guards.items", $($options)*)]
        #[derive(Default)]
        struct $name(u8);
    )*};
}

item_types! {
    Ticketed(require_ticket = staff());
    Tagged(require = is_staff);
    Zoned(zone = "staff");
    FromStaff(producer(require_ticket = staff()));
    ToStaff(consumer(require_ticket = staff()));
    FromTagged(producer(require = is_staff));
    ToTagged(consumer(require = is_staff));
}

#[mosaik::stream("guards.second", datum = u8, require_ticket = staff())]
struct SecondName;

#[mosaik::stream(datum = Ticketed, id = <Ticketed as mosaik::Datum>::derived_stream_id())]
struct Alias;

#[mosaik::stream("guards.bytes", datum = u8, producer(require_ticket = staff()))]
struct BytesFromStaff;

#[mosaik::stream("guards.bytes", datum = u8, consumer(require_ticket = staff()))]
struct BytesToStaff;

#[mosaik::stream("guards.bytes", datum = u8, require = is_staff)]
struct TaggedBytes;

#[mosaik::stream("guards.bytes", datum = u8, zone = "staff")]
struct ZonedBytes;

#[mosaik::function("guards.call", require_ticket = staff())]
async fn ticketed() {}

#[mosaik::function("guards.call", require = is_staff)]
async fn tagged() {}

#[mosaik::function("guards.call", caller(require_ticket = staff()))]
async fn for_staff() {}

#[mosaik::function("guards.call", handler(require_ticket = staff()))]
async fn by_staff() {}

#[mosaik::function("guards.call", caller(require = is_staff))]
async fn for_tagged() {}

#[mosaik::function("guards.call", handler(require = is_staff))]
async fn by_tagged() {}

#[mosaik::function("guards.call", zone = "staff")]
async fn zoned() {}

mosaik::collection!(TicketedMap = Map<u8, u8>, "guards.map", require_ticket: staff());
mosaik::collection!(ZonedMap = Map<u8, u8>, "guards.map", zone: "staff");

#[mosaik::replicated("guards.struct", require_ticket = staff())]
struct TicketedStruct {
    map: Map<u8, u8>,
}

#[mosaik::replicated("guards.struct", zone = "staff")]
struct ZonedStruct {
    map: Map<u8, u8>,
}

/// The nodes that must be staff: the server, which produces, serves or founds, and the other one.
type Needed = [bool; 2];

const BOTH: Needed = [true, true];
const SERVER: Needed = [true, false];
const USER: Needed = [false, true];

/// Opens both ends, and resolves once they work together.
type Route = for<'a> fn(&'a Network, &'a Network) -> LocalBoxFuture<'a, ()>;

async fn deliver<T: Default + Send + 'static>(producer: Producer<T>, mut consumer: Consumer<T>) {
    producer.send(T::default()).await.unwrap();
    consumer.recv().await.unwrap();
}

/// Generic code that knows only the item's serde traits.
async fn deliver_by_serde<T>(server: &Network, user: &Network, id: &str)
where
    T: Serialize + DeserializeOwned + Default + Send + 'static,
{
    let producer = server.streams().producer::<T>().with_stream_id(id).build().unwrap();
    deliver(producer, user.streams().consumer::<T>().with_stream_id(id).build()).await;
}

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    while !holds().await {
        sleep(secs(1)).await;
    }
}

async fn bond<M: StateMachine>(one: &Group<M>, other: &Group<M>) {
    until(async || one.bonds().len() == 1 && other.bonds().len() == 1).await;
}

async fn connect<M: StateMachine>(_member: &Group<M>, client: &Client<M>) {
    client.online().await;
}

async fn share(writer: &Map<u8, u8>, mut read: impl AsyncFnMut() -> Option<u8>) {
    until(async || writer.insert(1, 1).await.is_ok() && read().await.is_some()).await;
}

fn hire(node: &Network) {
    issue(&staff(), node);
    node.discovery().add_tags(tag!("staff"));
}

/// Runs a route with each end as a stranger. A refusal counts only if the credentials end it.
fn check(name: &str, needed: Needed, route: Route) {
    for (stranger, is_needed) in needed.into_iter().enumerate() {
        simulate(1, async |simulation| {
            let nodes = simulation.nodes(2).await;
            for node in &nodes {
                node.zones().define(TrustZone::new("staff").require(staff()));
            }
            hire(&nodes[1 - stranger]);

            let mut works = route(&nodes[0], &nodes[1]);
            let is_refused = timeout(secs(15), &mut works).await.is_err();
            assert_eq!(is_refused, is_needed, "the refusal of node {stranger} in {name}");

            if is_refused {
                hire(&nodes[stranger]);
                assert!(
                    timeout(secs(120), works).await.is_ok(),
                    "node {stranger} stays out of {name}"
                );
            }
        });
    }
}

/// Checks each declaration, as `D`, on each route.
macro_rules! table {
    ($($declared:ty: $needed:ident),+ => |$server:ident, $user:ident| $routes:tt) => {$({
        type D = $declared;
        table!(@ $declared, $needed, $server, $user, $routes);
    })+};
    (@ $declared:ty, $needed:ident, $server:ident, $user:ident, [$($route:expr,)+]) => {$(
        check(stringify!($declared: $route), $needed, |$server, $user| {
            async move { $route }.boxed_local()
        });
    )+};
}

#[test]
#[ignore = "long"]
fn each_declaration_holds_on_each_route() {
    table! {
        Ticketed: BOTH, Tagged: BOTH, Zoned: BOTH,
        FromStaff: SERVER, FromTagged: SERVER, ToStaff: USER, ToTagged: USER => |server, user| [
            deliver(D::producer(server), D::consumer(user)).await,
            deliver::<D>(server.streams().produce(), user.streams().consume()).await,
            deliver(
                server.streams().producer::<D>().with_stall_timeout(secs(5)).build().unwrap(),
                user.streams().consumer::<D>().in_group("pool").build(),
            ).await,
            deliver(
                server.streams().producer::<D>().with_stream_id(D::INTENT).build().unwrap(),
                user.streams().consumer::<D>().with_stream_id("other").with_stream_id(D::STREAM_ID).build(),
            ).await,
            deliver_by_serde::<D>(server, user, D::INTENT).await,
            deliver::<D>(
                server.streams().producer::<D>().build().unwrap(),
                user.streams().consumer::<D>().prefer(Preference::Local).build(),
            ).await,
            {
                let _first = server.streams().produce::<D>();
                deliver(D::producer(server), D::consumer(user)).await;
            },
        ]
    }
    table! {
        SecondName: BOTH, Alias: BOTH, TaggedBytes: BOTH, ZonedBytes: BOTH,
        BytesFromStaff: SERVER, BytesToStaff: USER => |server, user| [
            deliver(D::producer(server), D::consumer(user)).await,
            deliver(
                server.streams().producer_for::<D>().retain(1).build().unwrap(),
                user.streams().consumer_for::<D>().in_group("pool").build(),
            ).await,
        ]
    }
    table! {
        StaffOnly: BOTH, InZone: BOTH => |server, user| [
            bond::<D>(&D::join(server, key()), &D::join(user, key())).await,
            bond::<D>(&builder::<D>(server).join(), &builder::<D>(user).try_join().unwrap()).await,
            bond::<D>(&D::join(server, key()), &builder::<D>(user).join()).await,
            connect::<D>(&builder::<D>(server).join(), &builder::<D>(user).client()).await,
            connect::<D>(&D::join(server, key()), &D::client(user, key())).await,
        ]
    }
    table! {
        StaffClients: USER => |server, user| [
            {
                let member = builder::<D>(server).join();
                connect(&member, &builder::<D>(user).client_by_ticket(*member.id())).await;
            },
            {
                let member = D::join(server, key());
                connect::<D>(&member, &D::client_by_ticket(user, *member.id())).await;
            },
        ]
    }
    table! {
        TicketedMap: BOTH, ZonedMap: BOTH => |server, user| [
            {
                let writer = D::writer(user);
                share(&D::writer(server), async || writer.get(&1)).await;
            },
            {
                let reader = D::reader(user);
                share(&D::writer(server), async || reader.get(&1)).await;
            },
            {
                let client = D::client(user);
                share(&D::writer(server), async || client.get(&1).await.ok()?).await;
            },
        ]
    }
    table! {
        TicketedStruct: BOTH, ZonedStruct: BOTH => |server, user| [
            {
                let writer = D::writer(user);
                share(D::writer(server).map(), async || writer.map().get(&1)).await;
            },
            {
                let reader = D::reader(user);
                share(D::writer(server).map(), async || reader.map().get(&1)).await;
            },
            {
                let client = D::client(user).map();
                share(D::writer(server).map(), async || client.get(&1).await.ok()?).await;
            },
        ]
    }
}

#[test]
fn function_checks_both_sides_unless_it_names_one() {
    table! {
        ticketed: BOTH, tagged: BOTH, zoned: BOTH,
        for_staff: USER, for_tagged: USER, by_staff: SERVER, by_tagged: SERVER => |server, user| [
            {
                let _handler = D::serve(server).unwrap();
                let caller = D::caller(user);
                until(async || caller.call(()).await.is_ok()).await;
            },
        ]
    }
    table! {
        ticketed: BOTH, tagged: BOTH, zoned: BOTH => |server, user| [
            {
                let _handler = D::serve(server).unwrap();
                until(async || D::caller(user).call(()).await.is_ok()).await;
            },
        ]
    }
}

#[mosaik::pipeline("guards.line", into = ticketed)]
async fn line(item: ());

#[test]
fn stage_of_a_pipeline_checks_both_sides() {
    table! {
        ticketed: BOTH => |server, user| [
            {
                let _handler = D::serve(server).unwrap();
                let pipeline = line::open(user);
                pipeline.submit(()).await.unwrap().await.unwrap();
            },
        ]
    }
}

#[mosaik::network_test(sim)]
async fn ticket_of_callers_alone_keeps_the_released_id(node: Network) {
    // The id of `#[function("guards.call", require_ticket = staff())]` in 0.1.5.
    let released = "fc444d90fe09880045592580b8198582bc2f5137b6c2ad0b612303f18fcf2440";
    assert_eq!(for_staff::serve(&node).unwrap().function_id().to_string(), released);
}

#[test]
fn declared_peer_refuses_a_stranger_that_opens_the_bare_id() {
    table! {
        SecondName: USER => |server, user| [
            deliver(D::producer(server), user.streams().consumer::<u8>().with_stream_id(D::INTENT).build()).await,
        ]
    }
    table! {
        for_tagged: USER => |server, user| [
            {
                let _handler = D::serve(server).unwrap();
                let caller: Caller<(), ()> = user.functions().caller().with_function_id(D::ID).build();
                until(async || caller.call(()).await.is_ok()).await;
            },
        ]
    }
    table! {
        TicketedMap: USER => |server, user| [
            {
                let client = Map::<u8, u8>::client(user, "guards.map");
                share(&D::writer(server), async || client.get(&1).await.ok()?).await;
            },
        ]
    }
}
