// The heading and tabs of the broker list, the quorum and the cluster's configs.

import { href } from "../../lib/router.js";
import { pageHeader, tabs } from "../../lib/ui.js";

/** @param {import("../../lib/ui.js").Content} [actions] */
export function brokersFrame(actions) {
  return [
    pageHeader({ title: "Brokers", actions }),
    tabs([
      { label: "Brokers", href: href(["brokers"]) },
      { label: "Metadata quorum", href: href(["brokers", "quorum"]) },
      { label: "Cluster configs", href: href(["brokers", "configs"]) },
    ]),
  ];
}
