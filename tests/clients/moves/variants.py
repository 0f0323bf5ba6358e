"""The kinds of group that each library can form."""

from typing import NamedTuple

EAGER = ["eager"]
CLASSIC = [*EAGER, "cooperative"]
ALL = [*CLASSIC, "consumer"]
PROTOCOLS = {
    "java": ALL,
    "java-2.1": EAGER,
    "confluent": ALL,
    "confluent-js": ALL,
    "kcat": CLASSIC,
    "kafka-python": CLASSIC,
    "aiokafka": EAGER,
    "franz": ALL,
    "sarama": CLASSIC,
    "kafka-go": EAGER,
    "kafkajs": EAGER,
}
WITHOUT_STATIC_MEMBERS = {"java-2.1", "kafka-go", "kafkajs"}
WITHOUT_TRANSACTIONS = {"kafka-go", "kcat"}
# With COMBINED=1, as in CI, three libraries share the nine combinations.
SHORT = {
    "java": ["eager-auto", "cooperative-sync-static", "consumer-transaction"],
    "confluent": ["eager-sync-static", "cooperative-transaction", "consumer-auto"],
    "franz": ["eager-transaction", "cooperative-auto", "consumer-sync-static"],
}


class Variant(NamedTuple):
    client: str
    protocol: str
    commits: str
    is_static: bool = False

    def __str__(self) -> str:
        return f"{self.protocol}-{self.commits}{'-static' if self.is_static else ''}"

    def names_its_generation(self) -> bool:
        """Whether a commit names the generation that read the record, so that a late one can be refused."""
        if self.commits == "transaction":
            # These name no member; kafka-python only after it has learned of its removal.
            return self.client not in {"java-2.1", "aiokafka", "sarama", "kafkajs", "kafka-python"}
        # These rejoin while the application holds a record, and commit it in the new generation.
        return self.client != "kafka-go" and (self.client, self.commits) != ("aiokafka", "sync")


def variants_of(client: str, is_short: bool) -> list[Variant]:
    variants = []
    for protocol in PROTOCOLS[client]:
        variants.append(Variant(client, protocol, "auto"))
        commits = "auto" if client == "kcat" else "sync"
        variants.append(Variant(client, protocol, commits, is_static=client not in WITHOUT_STATIC_MEMBERS))
        if client not in WITHOUT_TRANSACTIONS:
            variants.append(Variant(client, protocol, "transaction"))
    return [variant for variant in variants if not is_short or str(variant) in SHORT[client]]
