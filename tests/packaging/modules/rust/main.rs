//! Starts the image under a Rust module of Testcontainers, and prints its address.

use std::error::Error;
use std::io::{Read, stdin};

use testcontainers_modules::kafka::{apache, confluent};
use testcontainers_modules::testcontainers::bollard::models::PortBinding;
use testcontainers_modules::testcontainers::core::ContainerPort;
use testcontainers_modules::testcontainers::runners::SyncRunner;
use testcontainers_modules::testcontainers::{ContainerRequest, Image, ImageExt};

fn main() -> Result<(), Box<dyn Error>> {
    match std::env::args().nth(1).as_deref() {
        Some("apache") => {
            let kafka = apache::Kafka::default().with_name("localhost/rookery").with_tag("0.5.0-kafka");
            serve(kafka, apache::KAFKA_PORT)
        }
        Some("confluent") => {
            let kafka = confluent::Kafka::default().with_name("localhost/rookery").with_tag("0.5.0-kafka");
            serve(kafka, confluent::KAFKA_PORT)
        }
        _ => Err("expected apache or confluent".into()),
    }
}

/// The test uses the container, and stops it, before it closes stdin.
fn serve(kafka: ContainerRequest<impl Image>, port: ContainerPort) -> Result<(), Box<dyn Error>> {
    // Podman 4 reports no host address for a port unless it is given one, and the library needs it.
    let kafka = kafka.with_host_config_modifier(move |config| {
        let binding = PortBinding { host_ip: Some("127.0.0.1".to_owned()), host_port: None };
        config.port_bindings = Some([(port.to_string(), Some(vec![binding]))].into());
        config.publish_all_ports = Some(false);
    });
    let container = kafka.start()?;
    println!("bootstrap 127.0.0.1:{}", container.get_host_port_ipv4(port)?);
    stdin().read_to_end(&mut Vec::new())?;
    Ok(())
}
