import { expect, test } from "vitest";
import { Fleet } from "./harness.ts";

const NEW = { keepsShards: true } as const;

test("an older release may join until a native shard exists, then is asked to upgrade", () => {
  const fleet = Fleet.of(1);
  fleet.join(1, ["m"], 2, "z", NEW);
  expect(fleet.join(2)).toEqual({ ok: true });
  fleet.join(2, ["m"], 2, "z", NEW);
  const settings = { kept: { keyspace: "k", start: 0, end: 1 } };
  fleet.send({ type: "addGroup", name: "k_0", replicas: 1, module: "m", settings, token: "t" });
  expect(fleet.join(3)).toMatchObject({
    code: "CLUSTER_MISMATCH",
    message: expect.stringMatching(/older raft-kv \(0\).*the version that the other nodes have/),
  });
  expect(fleet.join(3, ["m"], 1, "z", NEW)).toEqual({ ok: true });
});

test("an older release may join until an in-memory group exists", () => {
  const fleet = Fleet.of(1);
  fleet.join(1, ["m"], 2, "z", { ...NEW, keepsInMemory: true });
  expect(fleet.join(2, ["m"], 1, "z", NEW)).toEqual({ ok: true });
  fleet.join(2, ["m"], 2, "z", { ...NEW, keepsInMemory: true });
  const group = { name: "g", replicas: 1, module: "m", settings: {}, token: "t" };
  fleet.send({ type: "addGroup", ...group, durability: "memory" });
  expect(fleet.join(3, ["m"], 1, "z", NEW)).toMatchObject({ code: "CLUSTER_MISMATCH" });
  expect(fleet.join(3, ["m"], 1, "z", { ...NEW, keepsInMemory: true })).toEqual({ ok: true });
});

test("transactions are enabled once all nodes support them, and then keep older nodes out", () => {
  const fleet = Fleet.of(1, 2);
  const upgraded = { ...NEW, supportsTransactions: true } as const;
  fleet.join(1, ["m"], 2, "z", upgraded);
  fleet.send({ type: "markUnreachable", node: 2, since: 1 });
  const before = fleet.state;
  const replyOfOlderNodes = fleet.send({ type: "unknown" } as never);
  expect(fleet.send({ type: "enableTransactions" })).toEqual(replyOfOlderNodes);
  expect(fleet.state).toBe(before);

  fleet.join(2, ["m"], 2, "z", upgraded);
  expect(fleet.state.transactionsEnabled).toBeUndefined();
  expect(fleet.send({ type: "enableTransactions" })).toEqual({ ok: true });
  expect(fleet.join(3, ["m"], 1, "z", NEW)).toMatchObject({ code: "CLUSTER_MISMATCH" });
  expect(fleet.join(2, ["m"], 3, "z", NEW)).toMatchObject({ code: "CLUSTER_MISMATCH" });
  expect(fleet.join(3, ["m"], 1, "z", upgraded)).toEqual({ ok: true });
});

test("a feature level is enabled once all nodes have it, and then keeps older nodes out", () => {
  const base = { ...NEW, supportsTransactions: true } as const;
  const upgraded = { ...base, featureLevel: 2 } as const;
  const fleet = Fleet.of(1, 2);
  fleet.join(1, ["m"], 2, "z", upgraded);
  fleet.join(2, ["m"], 2, "z", base);
  const before = fleet.state;
  const replyOfOlderNodes = fleet.send({ type: "unknown" } as never);
  expect(fleet.send({ type: "enableFeatureLevel", level: 2 })).toEqual(replyOfOlderNodes);
  expect(fleet.state).toBe(before);

  fleet.join(2, ["m"], 3, "z", upgraded);
  expect(fleet.send({ type: "enableFeatureLevel", level: 2 })).toEqual({ ok: true });
  expect(fleet.send({ type: "enableTransactions" })).toEqual({ ok: true });
  expect(fleet.state).toMatchObject({ featureLevel: 2, transactionsEnabled: true });
  expect(fleet.join(3, ["m"], 1, "z", base)).toMatchObject({ code: "CLUSTER_MISMATCH" });
  expect(fleet.join(3, ["m"], 1, "z", upgraded)).toEqual({ ok: true });
});

test("a node from before level 1, which cannot connect, does not block a higher level", () => {
  const fleet = Fleet.of(1, 2);
  fleet.join(1, ["m"], 2, "z", { ...NEW, supportsTransactions: true, featureLevel: 2 });
  expect(fleet.send({ type: "enableTransactions" })).toMatchObject({ ok: false });
  expect(fleet.send({ type: "enableFeatureLevel", level: 2 })).toEqual({ ok: true });
  expect(fleet.state.transactionsEnabled).toBe(true);
});

test("a node of 0.4.0 blocks level 4, but one of 0.3.0, which cannot connect, does not", () => {
  const fleet = Fleet.of(1, 2);
  const at = (featureLevel: number) =>
    ({ ...NEW, supportsTransactions: true, featureLevel }) as const;
  fleet.join(1, ["m"], 2, "z", at(4));
  fleet.join(2, ["m"], 2, "z", at(3));
  expect(fleet.send({ type: "enableFeatureLevel", level: 4 })).toMatchObject({ ok: false });
  fleet.join(2, ["m"], 3, "z", at(2));
  expect(fleet.send({ type: "enableFeatureLevel", level: 3 })).toMatchObject({ ok: false });
  expect(fleet.send({ type: "enableFeatureLevel", level: 4 })).toEqual({ ok: true });
});

test("level 4 leaves transactions off until they are enabled, even beside a node that is down", () => {
  const fleet = Fleet.of(1, 2);
  fleet.join(1, ["m"], 2, "z", { ...NEW, supportsTransactions: true, featureLevel: 4 });
  expect(fleet.send({ type: "enableFeatureLevel", level: 4 })).toEqual({ ok: true });
  expect(fleet.send({ type: "enableFeatureLevel", level: 3 })).toEqual({ ok: true });
  expect(fleet.state.transactionsEnabled).toBeUndefined();
  expect(fleet.send({ type: "enableTransactions" })).toEqual({ ok: true });
  expect(fleet.state).toMatchObject({ featureLevel: 4, transactionsEnabled: true });
});
