//! A source whose responses are damaged on their way. The local cluster keeps serving, and copying resumes by itself.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use runtime::sim::SimEffects;
use runtime::{Clock, Effects, Listener, Net, Stream};
use serde_json::json;

use super::requests::numbered;
use super::site::Site;
use crate::harness::{Client, framed, in_world};
use crate::quorum::pause;

/// What the proxy does to a frame with its size.
type Damage = fn(&mut Vec<u8>);

const FETCH: u8 = 1;

/// Relay requests to `source`. `damage` applies to the responses to Fetch, or to all.
async fn proxy(effects: SimEffects, source: SocketAddr, damage: Rc<Cell<(bool, Damage)>>) {
    let listener = effects
        .net()
        .listen(
            SocketAddr::new(effects.net().ip(), source.port()),
            runtime::ListenOptions { reuse_port: false, backlog: 8, v6_only: false },
        )
        .unwrap();
    while let Ok(stream) = listener.accept().await {
        let (mut upstream, damage) = (Client::connect(&effects, source).await, Rc::clone(&damage));
        effects.spawn(async move {
            let mut decoder = net::FrameDecoder::new(1 << 20, 4_096);
            while let (Ok(1..), bytes) = stream.recv(BytesMut::with_capacity(4_096)).await {
                decoder.receive_copy(&bytes);
                let Some(request) = decoder.next_frame().unwrap() else { continue };
                upstream.send_raw(&framed(&request)).await.unwrap();
                let (mut response, (is_for_all, apply)) =
                    (framed(&upstream.frame().await.unwrap()), damage.get());
                if is_for_all || request[1] == FETCH {
                    apply(&mut response);
                }
                let _link_has_left = stream.send(vec![response.into()]).await;
            }
            upstream.end();
        });
    }
}

#[test]
fn each_kind_of_damage_is_reported_and_passes() {
    let cases: [(bool, Damage, &str); 6] = [
        (false, |it| it[0] = 0x7f, "the limit is"),
        (false, |it| it.truncate(10), "timed out"),
        (false, |it| it[7] ^= 1, "does not match"),
        (false, |it| it[19..].fill(0xff), "malformed"),
        (
            false,
            |it| it.windows(5).rposition(|it| it == b"value").into_iter().for_each(|at| it[at] ^= 1),
            "cannot be stored",
        ),
        (true, |it| *it = b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec(), "not in Kafka's protocol"),
    ];
    in_world(1, async |world| {
        let (between, intact): (_, Damage) = (world.node("proxy"), |_| ());
        let (address, damage) = (format!("{}:9092", between.net().ip()), Rc::new(Cell::new((false, intact))));
        let old = Site::start(
            &world,
            "old",
            1,
            &[(
                "advertised.listeners",
                &format!("NODES://{}:9093,PLAINTEXT://{address}", world.node("old-1").net().ip()),
            )],
        );
        let new = Site::start(&world, "new", 1, &[]);
        between.spawn(proxy(between.clone(), old.addresses[0], Rc::clone(&damage)));
        old.create().await;
        new.command(json!({"create": {"source": address}})).await.unwrap();
        new.commit("local", 0, "").await;
        for (number, (is_for_all, apply, error)) in (0..).zip(cases) {
            damage.set((is_for_all, apply));
            old.write(None, 0, &numbered(number, "value")).await.unwrap();
            new.until_topic("error", error).await;
            let began = world.clock().now();
            new.commit("local", 0, "").await;
            assert_eq!(new.read(0, 0).await.end, 2 * i64::from(number), "{error}");
            assert!(world.clock().now().since(began) < Duration::from_millis(100), "{error}");
            damage.set((false, intact));
            pause(&world, 20_000).await;
            assert_eq!(new.read(0, 0).await, old.read(0, 0).await, "{error}");
        }
        world.crash("proxy");
        for _ in 0..10 {
            pause(&world, 7_000).await;
            let began = world.clock().now();
            new.commit("local", 0, "").await;
            assert_eq!(new.read(0, 0).await.end, 12);
            assert!(world.clock().now().since(began) < Duration::from_millis(100), "a dead source");
        }
    });
}
