/** Validation of join requests. */
import { fc, test as property } from "@fast-check/vitest";
import { expect, test } from "vitest";
import {
  sanitizeJoiningNode,
  validateJoinRequest,
} from "../../../../ts/cluster/placement/admission.ts";
import { BASE_LEVEL_FLAGS } from "../../../../ts/cluster/placement/feature-level.ts";
import { FLEET_NAME } from "../../../../ts/cluster/placement/state.ts";

const from = { node: 4_503_599_627_370_495, incarnation: 3 };
const good = {
  id: from.node,
  incarnation: from.incarnation,
  name: "node-1",
  zone: "a",
  version: "1.0.0",
  address: "10.0.0.1:4400",
  modules: [FLEET_NAME],
};

test("accepts a valid description and strips unknown fields", () => {
  expect(validateJoinRequest(good, from)).toBeNull();
  expect(sanitizeJoiningNode({ ...good, drained: true, state: "leaving" } as typeof good)).toEqual({
    ...good,
    ...BASE_LEVEL_FLAGS,
  });
});

test.each<[string, unknown]>([
  ["nothing", undefined],
  ["another node", { ...good, id: 7 }],
  ["a later opening of the same directory", { ...good, incarnation: 4 }],
  ["no name", { ...good, name: "" }],
  ["a zone that is no text", { ...good, zone: 5 }],
  ["an endless address", { ...good, address: "a".repeat(100_000) }],
  ["no address", { ...good, address: null }],
  ["no version", { ...good, version: undefined }],
  ["modules that are no list", { ...good, modules: "all" }],
  ["modules without names", { ...good, modules: [FLEET_NAME, {}] }],
])("%s is refused", (_, description) => {
  expect(validateJoinRequest(description, from)).toMatch(/\w/);
});

property.prop([fc.anything(), fc.constantFrom(...Object.keys(good))])(
  "validation handles arbitrary input",
  (value, field) => {
    validateJoinRequest(value, from);
    validateJoinRequest({ ...good, [field]: value }, from);
  },
);
