// The confirmations before a transaction is aborted.

import { api } from "../../lib/api.js";
import { checkedPreviewOf, consequences } from "../../lib/preview.js";
import { confirmDestructive, toast } from "../../lib/ui.js";
import { partitionName } from "../groups/parts.js";

/** @import { Schema } from "../../lib/api.js" */

/** @param {Schema<"Transaction">} transaction */
export async function abortTransaction({ transactional_id }) {
  const preview = await checkedPreviewOf({ action: "abort_transaction", transactional_id });
  return confirmDestructive({
    title: `Abort the transaction of ${transactional_id}?`,
    loses: consequences(preview),
    action: "Abort transaction",
    async onConfirm() {
      const path = { transactional_id };
      const { aborted } = await api.post("/admin/v1/transactions/{transactional_id}/abort", { path });
      if (aborted) toast("Aborted the transaction");
      else toast("The producer has ended the transaction first, and may have committed it.", "bad");
    },
  });
}

/** @param {Schema<"BlockingTransaction">} blocking */
export async function abortHanging({ topic, partition, first_offset }) {
  const offsets = [{ partition, offset: first_offset }];
  const preview = await checkedPreviewOf({ action: "abort_hanging_transaction", topic, offsets });
  const name = partitionName({ topic, partition });
  return confirmDestructive({
    title: `Abort the hanging transaction in ${name}?`,
    loses: consequences(preview),
    action: "Abort transaction",
    typeName: name,
    async onConfirm() {
      await api.post("/admin/v1/blocking-transactions/abort", { body: { topic, partition, first_offset } });
      toast("Aborted the transaction");
    },
  });
}
