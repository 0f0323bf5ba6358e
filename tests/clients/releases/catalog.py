"""The releases that get a short check. docs/develop/clients.md must list the same ones."""

from typing import NamedTuple


class Library(NamedTuple):
    name: str
    runtime: str  # ../run calls its client RUNTIME-releases.
    versions: list[str]
    without_transactions: tuple[str, ...] = ()

    def label(self, version: str) -> str:
        """Names the release's folder, check, topic and group."""
        return f"{self.name}-{version}".lower().replace(" ", "-")


# The last patch of each minor release.
JAVA = [
    *("2.1.1", "2.2.2", "2.3.1", "2.4.1", "2.5.1", "2.6.3", "2.7.2", "2.8.2"),
    *("3.0.2", "3.1.2", "3.2.3", "3.3.2", "3.4.1", "3.5.2", "3.6.2", "3.7.2", "3.8.1", "3.9.2"),
    *("4.0.2", "4.1.2", "4.2.2", "4.3.2", "4.4.0"),
]

# Apart from Java and Spring Boot: one release for each year from 2022 to 2025. The release of 2026
# gets the full checks, and is pinned with them.
LIBRARIES = [
    Library("kafka-clients", "java", JAVA),
    Library("Spring Boot", "spring", ["3.2.12"]),
    # Each wheel bundles the librdkafka of its minor release.
    Library("confluent-kafka", "python", ["1.9.2", "2.3.0", "2.6.1", "2.12.2"]),
    # 2.0.2 was the newest release from 2020 to 2024.
    Library("kafka-python", "python", ["2.0.2", "2.3.0"], without_transactions=("2.0.2",)),
    # 0.12.0 was still the newest in 2025.
    Library("aiokafka", "python", ["0.8.0", "0.10.0", "0.12.0"]),
    Library("franz-go", "go", ["1.7.0", "1.15.3", "1.18.0", "1.20.5"]),
    Library("sarama", "go", ["1.37.2", "1.42.1", "1.43.3", "1.46.3"]),
    # 0.4.42 of July 2023 stands in for 2022. 0.4.47 was still the newest in 2024.
    Library("kafka-go", "go", ["0.4.42", "0.4.47", "0.4.49"], without_transactions=("0.4.42", "0.4.47", "0.4.49")),
    # Its last release is 2.2.4, of 2023.
    Library("KafkaJS", "node", ["2.1.0"]),
]


def releases(runtime: str) -> list[tuple[Library, str]]:
    return [(library, version) for library in LIBRARIES if library.runtime == runtime for version in library.versions]
