//! The transaction coordinator's settings.

use rookery_base::config::{ConfigError, ServerConfig};
use rookery_broker::topics::InternalTopic;
use std::time::Duration;

pub struct TransactionConfig {
    pub topic: InternalTopic,
    /// `transaction.max.timeout.ms`.
    pub timeout_max_ms: i32,
    /// `transactional.id.expiration.ms`.
    pub id_expiration: Duration,
}

impl TransactionConfig {
    pub fn new(config: &ServerConfig) -> Result<Self, ConfigError> {
        let settings = &config.settings;
        Ok(Self {
            topic: InternalTopic::transaction_state(settings)?,
            timeout_max_ms: settings.number("transaction.max.timeout.ms")?,
            id_expiration: Duration::from_millis(settings.number("transactional.id.expiration.ms")?),
        })
    }
}
