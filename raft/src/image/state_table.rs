//! The contents of a [`StateTable`]: a map of strings in which the controller keeps a feature's
//! state.

use super::ConfigsImage;
use crate::record::StateTable;
use rpds::RedBlackTreeMapSync;
use std::sync::LazyLock;

/// The entries of one table. A clone shares them, and a change costs `O(log n)`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableImage(RedBlackTreeMapSync<String, String>);

impl TableImage {
    /// The value of `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// All keys and values, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.0.size()
    }

    /// Whether the table has no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Compares in constant time. `true` proves that the tables are equal; `false` proves nothing.
    pub fn is_same(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }
}

impl ConfigsImage {
    /// The entries of a state table. No other method of this type shows them.
    pub fn table(&self, table: StateTable) -> &TableImage {
        static EMPTY: LazyLock<TableImage> = LazyLock::new(TableImage::default);
        self.tables.get(table.resource_name()).unwrap_or(&EMPTY)
    }

    pub(crate) fn set_table_entry(&mut self, resource_name: &str, key: &str, value: Option<&str>) {
        let mut table = self.tables.get(resource_name).cloned().unwrap_or_default();
        if let Some(value) = value {
            table.0.insert_mut(key.to_owned(), value.to_owned());
        } else {
            table.0.remove_mut(key);
        }
        if table.is_empty() {
            self.tables.remove_mut(resource_name);
        } else {
            self.tables.insert_mut(resource_name.to_owned(), table);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delta::MetadataDelta;
    use crate::ids::MetadataOffset;
    use crate::image::MetadataImage;
    use crate::image::snapshot::{read_snapshot, write_snapshot};

    #[test]
    fn entries_survive_a_snapshot_and_are_neither_configs_nor_events() {
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        for record in [
            StateTable::Maintenance.put("1", "a"),
            StateTable::Maintenance.put("1", "b"),
            StateTable::AuditAnchors.put("1", "c"),
            StateTable::AuditAnchors.remove("1"),
        ] {
            delta.replay(MetadataOffset(0), &record).unwrap();
        }
        assert!(delta.configs.is_empty());
        let image = delta.apply();
        assert!(image.configs.table(StateTable::Maintenance).iter().eq([("1", "b")]));
        assert!(image.configs.table(StateTable::AuditAnchors).is_empty());
        assert_eq!(image.configs.iter().count(), 0);
        assert_eq!(image.events, MetadataImage::empty().events);

        let mut bytes = Vec::new();
        write_snapshot(&image, &mut bytes).unwrap();
        assert_eq!(read_snapshot(&bytes[..]).unwrap(), image);
    }
}
