// Two tenants register, find, update and retire their devices in one keyspace. Each has a feed
// of its changes.
import { createNode } from "raft-kv";
import { openStreams } from "raft-kv/parts";
import { Device, findBySerial, tenantOf } from "./devices.mjs";

const node = createNode({ dataDir: ":memory:" });
await node.fleet.activate("zone");
await node.kv.init();
const changes = await openStreams("changes", { kv: node.kv, keep: "7d" });
const hook = changes.hook((/** @type {[string, string]} */ [tenant]) => tenant);
const devices = await node.kv.openKeyspace("devices", Device, { ordered: true, hook });
const [acme, globex] = [tenantOf(devices, "acme"), tenantOf(devices, "globex")];

for (const id of ["d1", "d2", "d3"]) {
  await acme.register(id, `SN-${id}`);
  await acme.assign(id, "ada");
}
console.log("globex registers acme's serial number:", await globex.register("d1", " sn-d1"));
console.log("globex registers its own:", await globex.register("d1", "SN-G1"));
await globex.assign("d1", "ada");
console.log("an unknown device reports:", await acme.report("d9", 50));

/** @type {string | undefined} */
let cursor;
do {
  const page = await acme.ownedBy("ada", { limit: 2, cursor });
  console.log("a page of ada's devices at acme:", page.entries.map(({ key }) => key[1]).join(", "));
  cursor = page.cursor;
} while (cursor !== undefined);

await Promise.all([acme.report("d1", 15), acme.report("d3", 5), globex.report("d1", 1)]);
const { entries } = await acme.below(20);
console.log(
  "low at acme:",
  entries.map(({ key, value }) => `${key[1]} ${value.battery}%`).join(", "),
);
console.log("SN-G1 belongs to:", (await findBySerial(devices, "sn-g1"))?.value.tenant);

console.log("updated at acme:", await acme.updateAll(2));
const firmware = [...(await acme.getMany(["d1", "d2"])), ...(await globex.getMany(["d1"]))];
console.log(
  "firmware of two at acme and one at globex:",
  firmware.map((it) => it?.firmware).join(", "),
);

console.log("retired at acme:", await acme.retireAll());
console.log("globex registers the freed serial number:", await globex.register("d2", "SN-D1"));

for await (const { entry } of changes.read("globex", { follow: true, limit: 2 }))
  console.log("in globex's feed:", JSON.stringify(entry, ["key", "before", "after", "owner"]));
await node.close();
