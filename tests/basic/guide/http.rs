//! The blocks of `http.md`.

use mosaik::groups::{Connect, GroupKey, Offset, Outbox};
use mosaik_tests::{http_get, http_request};

use axum::{Json, Router, extract::Path, extract::State, routing::get, routing::post};
use mosaik::web::{self, EventFeed, IdempotencyKey, LastEventId, Problem};
use mosaik::{Network, groups::ClientOf};

#[derive(Clone)]
struct App {
    board: ClientOf<Board>,
    feed: EventFeed<Note>,
}

async fn pin(
    State(app): State<App>,
    Path(user): Path<String>,
    key: IdempotencyKey,
    text: String,
) -> Result<Json<usize>, Problem> {
    Ok(Json(app.board.once(key.scoped(&user)).pin(Note { user, text }).await?))
}

async fn events(State(app): State<App>, last: LastEventId) -> web::EventStream<Note> {
    app.feed.stream_with_state(last, app.board.notes()).await
}

async fn api(network: &Network, board: ClientOf<Board>, listener: tokio::net::TcpListener) {
    let routes = Router::new()
        .route("/notes/{user}", post(pin))
        .route("/events", get(events))
        .merge(web::health_routes(network))
        .with_state(App { feed: EventFeed::new(board.pinned()), board });
    web::serve(network, listener, routes).await;
}

#[mosaik::data]
#[derive(Clone, Debug)]
pub struct Note {
    user: String,
    text: String,
}

#[mosaik::group_state("guide.board", quorum = 1)]
#[derive(Clone, Default)]
pub struct Board {
    notes: Vec<Note>,
    #[outbox(keep = "64 MiB")]
    pinned: Outbox<Note>,
}

#[mosaik::group_state]
impl Board {
    pub fn pin(&mut self, note: Note) -> usize {
        self.pinned.push(note.clone());
        self.notes.push(note);
        self.notes.len()
    }

    pub fn notes(&self) -> (Vec<Note>, Offset) {
        (self.notes.clone(), self.pinned.end())
    }
}

#[mosaik::network_test]
async fn key_counts_once_within_its_scope(nodes: [Network; 2]) {
    let key = GroupKey::from_secret("board");
    let (_member, board) = (Board::join(&nodes[0], key), Board::client(&nodes[1], key));
    nodes[1].readiness().wait().await.unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let requests = tokio::task::spawn_blocking(move || {
        let pin = |user: &str, keys: &[&str], text: &str| {
            let headers: String =
                keys.iter().map(|key| format!("Idempotency-Key: {key}\r\n")).collect();
            http_request(address, &format!("POST /notes/{user}"), &headers, text).unwrap()
        };
        assert_eq!(pin("ada", &["k"], "tea"), (200, "1".into()));
        assert_eq!(pin("ada", &["\"k\""], "tea"), (200, "1".into()));
        assert_eq!(pin("bob", &["k"], "tea"), (200, "2".into()));
        assert_eq!(pin("ada", &["k"], "coffee").0, 422);
        for keys in [&[][..], &[""], &["\"\""], &["a", "b"], &["ü"], &[&"k".repeat(256)]] {
            assert_eq!(pin("ada", keys, "tea").0, 400, "{keys:?}");
        }
        assert_eq!(pin("ada", &[&"k".repeat(255)], "tea"), (200, "3".into()));
        assert_eq!(http_get(address, "/events?last-event-id=yesterday").unwrap().0, 400);
    });
    tokio::select! {
        () = api(&nodes[1], board, listener) => panic!("the server has ended"),
        ended = requests => ended.unwrap(),
    }
}
