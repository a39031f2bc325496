//! WebSocket connections. The gateway copies their bytes in both directions and does not read them.

use std::io;

use http::Response;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::copy_bidirectional;
use tokio_util::io::InspectWriter;

use crate::protocol::headers;
use crate::proxy::request_record::RequestRecord;
use crate::proxy::response_body::{Content, ResponseBody};
use crate::telemetry::log_entry::End;

/// Connects the client to the upstream that has sent this response, and returns the response for the client.
pub(crate) fn start(
    client: OnUpgrade,
    mut response: Response<Content>,
    record: Box<RequestRecord>,
) -> Response<ResponseBody> {
    let upstream = hyper::upgrade::on(&mut response);
    let shutdown = record.state.shutdown.clone();
    headers::add_websocket(response.headers_mut());
    response.map(|body| {
        let tunnel = copy(client, upstream, body, record);
        shutdown.connections.spawn(shutdown.canceled.run_until_cancelled_owned(tunnel));
        ResponseBody::default()
    })
}

/// Copies bytes between the client and the upstream until one of them closes the connection.
///
/// Keeps the `body` of the response until then, so that the connection counts as a request in flight.
async fn copy(
    client: OnUpgrade,
    upstream: OnUpgrade,
    body: Content,
    mut record: Box<RequestRecord>,
) {
    let copied = async {
        let (client, upstream) = tokio::try_join!(client, upstream).map_err(io::Error::other)?;
        let count = |sent: &[u8]| record.entry.bytes += sent.len() as u64;
        let mut client = InspectWriter::new(TokioIo::new(client), count);
        copy_bidirectional(&mut client, &mut TokioIo::new(upstream)).await
    };
    match copied.await {
        Ok(_) => record.entry.end = End::Complete,
        Err(error) => {
            record.entry.reason = Some(format!("the WebSocket ended prematurely: {error}"));
        }
    }
    drop(body);
}
