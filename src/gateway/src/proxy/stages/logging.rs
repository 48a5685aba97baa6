//! Builds a request's line for the access log. It does nothing if the gateway keeps no log.

use hyper::Request;

use crate::{
    proxy::exchange::{Exchange, ProxyResponse},
    telemetry::access_log::Line,
};

/// Starts the line, and the clock for its duration.
pub fn begin<B>(exchange: &mut Exchange<'_>, request: &Request<B>) {
    if exchange.proxy.access_log.is_some() {
        exchange.log_line = Some(Box::new(Line::begin(request, exchange.client)));
    }
}

/// Completes the line, and queues it for the log.
pub fn finish(exchange: &mut Exchange<'_>, response: &ProxyResponse) {
    let Some(log) = &exchange.proxy.access_log else { return };
    let Some(mut line) = exchange.log_line.take() else { return };

    line.request_id = exchange.request_id_text().to_owned();
    line.service = exchange.service.as_ref().map(|service| service.key.clone());
    if let Some(instance) = &exchange.instance {
        line.release = Some((*instance.release).clone());
        line.instance = Some(instance.endpoint.address);
    }
    log.add(*line, response);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        proxy::testing::{Fixture, get},
        telemetry::access_log::AccessLog,
    };

    #[test]
    fn no_line_is_built_without_a_log() {
        let fixture = Fixture::local();
        let mut exchange = fixture.exchange();
        begin(&mut exchange, &get("/", &[]));
        assert!(exchange.log_line.is_none());
    }

    #[test]
    fn line_names_the_client_behind_a_load_balancer() {
        let mut fixture = Fixture::local();
        fixture.proxy.access_log = Some(AccessLog::open("-".into()).unwrap());
        let mut exchange = fixture.exchange();
        exchange.client = [192, 0, 2, 7].into();

        begin(&mut exchange, &get("/", &[]));
        assert_eq!(exchange.log_line.unwrap().client.to_string(), "192.0.2.7");
    }
}
