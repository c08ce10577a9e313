/** The `roles` option and its variables. */
import { inspect } from "node:util";
import { expect, it } from "vitest";
import { may } from "../../../../ts/base/roles.ts";
import {
  type NodeOptions,
  resolveNodeOptions,
} from "../../../../ts/config/options/node-options.ts";

const secret = "the-secret-of-the-role";
const MEMBER = { listen: "127.0.0.1:0", secret: "the-secret-of-the-members" };
const read = ["orders"];

it("write includes read, * means every keyspace, and the secrets cannot be read back", () => {
  const roles = { a: { secret, write: read }, b: { secret: `${secret}2`, read: "*" } } as const;
  const settings = resolveNodeOptions({ ...MEMBER, roles }, {});
  const rights = settings.roles?.map((role) =>
    ["orders", "orders2"].flatMap((name) => [may(role, "read", name), may(role, "write", name)]),
  );
  expect(rights).toEqual([
    [true, true, false, false],
    [true, false, true, false],
  ]);
  expect(inspect(settings, true, 9) + JSON.stringify(settings)).not.toContain(secret);
});

it("the variables define roles, unless the option is given", () => {
  const environment = {
    RAFT_KV_ROLE_READ_ONLY_SECRET: `"${secret},${secret}2"\r`,
    RAFT_KV_ROLE_READ_ONLY_READ: " orders, revenue,",
    RAFT_KV_ROLE_READ_ONLY_WRITE: "",
  };
  expect(resolveNodeOptions(MEMBER, environment).roles).toMatchObject([
    {
      name: "read_only",
      secret: { count: 2 },
      read: new Set(["orders", "revenue"]),
      write: new Set(),
    },
  ]);
  expect(resolveNodeOptions({ ...MEMBER, roles: {} }, environment).roles).toBeUndefined();
});

const many = Array.from({ length: 65 }, (_, at) => [`r${at}`, { secret: secret + at, read }]);

it.each<[object, string, Record<string, string>?]>([
  [{ roles: [{ secret, read }] }, "an object such as"],
  [{ roles: { a: secret } }, "roles.a"],
  [{ roles: { "a b": { secret, read } } }, "The name of a role"],
  [{ roles: { a: { read } } }, "roles.a.secret is undefined"],
  [{ roles: { a: { secret: "short", read } } }, "roles.a.secret is too short"],
  [{ roles: { a: { secret } } }, "has no keyspaces"],
  [{ roles: { a: { secret, reads: read } } }, "Did you mean"],
  [{ roles: { a: { secret, read: "orders" } } }, "an array of keyspace names"],
  [{ roles: { a: { secret, write: ["tenant-*"] } } }, "can only stand alone"],
  [{ roles: { a: { secret, read: ["orders, revenue"] } } }, "roles.a.read: The keyspace name"],
  [{ roles: Object.fromEntries(many) }, "at most 64"],
  [{ roles: { a: { secret, read } }, secret: undefined }, "set secret"],
  [{ roles: { a: { secret, read } }, secret }, "the same as secret"],
  [{ roles: { a: { secret, read } }, clientSecret: secret }, "the same as clientSecret"],
  [{ roles: { a: { secret, read } }, admin: { token: secret } }, "the same as admin.token"],
  [{ roles: { a: { secret, read }, b: { secret, read } } }, "the same as that of the role a"],
  [{}, "set RAFT_KV_ROLE_A_SECRET", { RAFT_KV_ROLE_A_READ: "orders" }],
  [{}, "list them in RAFT_KV_ROLE_A_READ", { RAFT_KV_ROLE_A_SECRET: secret }],
  [{}, "RAFT_KV_ROLE_A_READS is not a variable", { RAFT_KV_ROLE_A_READS: "orders" }],
  [{}, "RAFT_KV_ROLES is not a variable", { RAFT_KV_ROLES: secret }],
])(
  "mistake %# is refused with its cause, and without the secret",
  (options, cause, environment = {}) => {
    const resolve = () => resolveNodeOptions({ ...MEMBER, ...options } as NodeOptions, environment);
    expect(resolve).toThrow(expect.objectContaining({ code: "INVALID_OPTION" }));
    expect(resolve).toThrow(cause);
    expect(resolve).not.toThrow(secret);
  },
);
