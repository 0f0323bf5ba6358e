// The dynamic configs that apply to all brokers.

import { mayOnCluster } from "../../lib/session.js";
import { configEditor } from "../configs/editor.js";
import { brokersFrame } from "./brokers-frame.js";

/** @type {import("../../lib/page.js").View} */
export default function clusterConfigs(page) {
  const configs = configEditor(page, { cluster: true }, () => mayOnCluster("ALTER_CONFIGS"));
  return () => [brokersFrame(), configs()];
}
