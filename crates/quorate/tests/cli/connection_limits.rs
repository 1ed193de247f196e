//! Dynamic connection limits on a running controller.

use quorate_admin::{BlockingConnection, Connector, Endpoint};
use quorate_wire::message::*;

use crate::support::{Home, TIMEOUT, wait_until};

#[test]
fn a_dynamic_limit_applies_until_it_is_deleted_and_an_invalid_one_is_ignored() {
    let mut home = Home::formatted("");
    home.start(&[]);
    home.wait_for("listening");
    let open = || {
        BlockingConnection::open(
            &Connector::plaintext(),
            &Endpoint::new("127.0.0.1", home.node.port()),
            TIMEOUT,
        )
    };
    let mut first = open().unwrap();
    let mut set = |value: Option<&str>| {
        let config = IncrementalAlterableConfig {
            name: "max.connections.per.ip".into(),
            config_operation: i8::from(value.is_none()),
            value: value.map(str::to_owned),
            ..Default::default()
        };
        let resources = vec![IncrementalAlterConfigsResource {
            resource_type: 4,
            configs: vec![config],
            ..Default::default()
        }];
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        wait_until("the commit", || first.send(&request).unwrap().responses[0].error_code == 0);
    };
    set(Some("0"));
    home.wait_for("max.connections.per.ip=0 would reject every connection");
    assert!(open().is_ok());
    set(Some("1"));
    home.wait_for("applied the dynamic connection limits");
    wait_until("the limit applies", || open().is_err());
    set(None);
    wait_until("the limit is gone", || open().is_ok());
}
