// The devices of many tenants. Each key starts with its tenant, and so do the indexes that tenants
// read. A serial number belongs to one device across all tenants.
import { defineModel, RaftKVError } from "raft-kv";

export const Device = defineModel({
  initial: (/** @type {[tenant: string, id: string]} */ [tenant]) => ({
    tenant,
    serial: "",
    owner: /** @type {string | undefined} */ (undefined),
    battery: 100,
    firmware: 1,
  }),
  commands: {
    register(device, /** @type {string} */ serial, { exists }) {
      if (exists) throw refusal("ID_TAKEN");
      // An index compares exactly, so store the form that should be unique.
      device.serial = normalSerial(serial);
    },
    assign(device, /** @type {string | undefined} */ owner, { exists }) {
      if (!exists) throw refusal("UNKNOWN_DEVICE");
      device.owner = owner;
    },
    report(device, /** @type {number} */ battery, { exists }) {
      if (!exists) throw refusal("UNKNOWN_DEVICE");
      if (!(battery >= 0 && battery <= 100)) throw refusal("INVALID_BATTERY");
      device.battery = battery;
    },
    update(device, /** @type {number} */ firmware) {
      device.firmware = Math.max(device.firmware, firmware);
    },
    retire: (_device, /** @type {undefined} */ _, context) => context.delete(),
  },
  queries: { get: (device) => device },
  indexes: {
    owner: ["tenant", "owner"],
    battery: ["tenant", "battery"],
    serial: { fields: ["serial"], unique: true },
  },
});

/** @typedef {import("raft-kv").KeyspaceOf<typeof Device>} Devices */

/**
 * What one tenant may do. No method can reach another tenant's devices.
 * @param {Devices} devices @param {string} tenant
 */
export function tenantOf(devices, tenant) {
  /** @param {string} id */
  const at = (id) => devices.at([tenant, id]);
  return {
    /** @param {string} id @param {string} serial */
    register: (id, serial) => outcomeOf(at(id).register(serial)),
    /** @param {string} id @param {string | undefined} owner */
    assign: (id, owner) => outcomeOf(at(id).assign(owner)),
    /** @param {string} id @param {number} battery */
    report: (id, battery) => outcomeOf(at(id).report(battery)),
    /** @param {string[]} ids */
    getMany: (ids) =>
      devices.queryMany(
        ids.map((id) => [tenant, id]),
        "get",
      ),
    /** @param {string} owner @param {{ limit?: number, cursor?: string | undefined }} [page] */
    ownedBy: (owner, page) =>
      devices.index("owner").list({ ...page, prefix: [tenant, owner], query: "get" }),
    /** The emptiest come first. @param {number} percent */
    below: (percent) =>
      devices.index("battery").list({ prefix: [tenant], end: [tenant, percent], query: "get" }),
    /** @param {number} firmware */
    updateAll: (firmware) => devices.commandOnAllKeys({ update: firmware }, { prefix: [tenant] }),
    retireAll: () => devices.commandOnAllKeys("retire", { prefix: [tenant] }),
  };
}

/**
 * For the operator's support desk: finds a device of any tenant.
 * @param {Devices} devices @param {string} serial
 */
export function findBySerial(devices, serial) {
  return devices.index("serial").get(normalSerial(serial), { query: "get" });
}

/** @param {string} serial */
function normalSerial(serial) {
  return serial.trim().toUpperCase();
}

/** @param {string} code */
function refusal(code) {
  return Object.assign(new Error(`refused: ${code}`), { code });
}

/**
 * Resolves to "OK", or to the reason why nothing was changed. Other errors are not the caller's fault.
 * @param {Promise<void>} call
 */
async function outcomeOf(call) {
  try {
    await call;
    return "OK";
  } catch (error) {
    if (!(error instanceof RaftKVError)) throw error;
    if (error.code === "UNIQUE_VIOLATION") return "SERIAL_TAKEN";
    const { code } = Object(error.cause);
    if (error.code === "COMMAND_FAILED" && typeof code === "string") return code;
    throw error;
  }
}
