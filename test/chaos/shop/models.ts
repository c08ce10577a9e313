/** The shop's data. Values keep the IDs of their writes, so a lost or repeated write shows. */
import { z } from "zod";
import { defineModel } from "./any-build.ts";

export const CUSTOMERS = ["ada", "bob", "cyd", "dee", "eve", "fay"];
/** The account that receives all payments. */
export const TILL = "till";
export const OPENING_CENTS = 10_000_000;
export const DEPOSIT_CENTS = 500;

export type ProductKey = [category: string, name: string];
export const PRODUCTS = ["home", "toys", "tools"].flatMap((category) =>
  ["small", "medium", "large", "huge"].map((name): ProductKey => [category, name]),
);
export const OPENING_STOCK = 100_000;
export const DELIVERY_PIECES = 10;
export const PRICE_CENTS = 120;

/** Starts the message of every error that a command throws on purpose. */
export const REFUSAL = "the shop refuses";

function refuse(reason: string): never {
  throw new Error(`${REFUSAL}: ${reason}`);
}

export interface AccountValue {
  cents: number;
  deposits: string[];
  email: string | null;
  address: { street: string } | null;
}

/** An account as the shop's previous version stored it. */
type OldAccount = Omit<AccountValue, "cents"> & { balance: string };

const NO_ADDRESS = { street: "" };

export const Account = defineModel({
  initial: (_name: string): AccountValue => ({
    cents: OPENING_CENTS,
    deposits: [],
    email: null,
    address: null,
  }),
  upgrade: (stored: AccountValue | OldAccount): AccountValue => {
    if ("cents" in stored) return stored;
    const { balance, ...rest } = stored;
    return { ...rest, cents: Number(balance) };
  },
  commands: {
    /** Returns the number of deposits. */
    deposit(account, id: string) {
      account.cents += DEPOSIT_CENTS;
      return account.deposits.push(id);
    },
    add(account, cents: number) {
      account.cents += cents;
    },
    setEmail(account, email: string | null) {
      account.email = email;
    },
    storeOldShape(account) {
      Object.assign(account, { balance: String(account.cents) });
      Reflect.deleteProperty(account, "cents");
    },
    /** A slip: it throws after it has changed the value. */
    overdraw(account) {
      account.cents = -1;
      account.deposits.length = 0;
      refuse("overdrawn");
    },
    /** A slip: all accounts get the same object, which `moveHome` changes. */
    resetAddress(account) {
      account.address = NO_ADDRESS;
    },
    moveHome(account, _: undefined, { key }) {
      if (account.address !== null) account.address.street = `${key} street`;
    },
  },
  queries: {
    get: (account) => account,
    depositCount: (account) => account.deposits.length,
    /** A slip: it sorts the value in place. */
    sortedDeposits: (account) => (account.deposits as string[]).sort().slice(0, 3),
  },
  indexes: { email: { fields: ["email"], unique: true } },
});

export interface ProductValue {
  stock: number;
  deliveries: string[];
}

export const Product = defineModel({
  schema: z.object({ stock: z.int().nonnegative(), deliveries: z.array(z.string()) }),
  initial: (_key: ProductKey): ProductValue => ({ stock: OPENING_STOCK, deliveries: [] }),
  commands: {
    create() {},
    /** Returns the remaining stock. */
    take: {
      input: z.int().positive(),
      output: z.int(),
      run(product, quantity) {
        if (quantity > product.stock) refuse("sold out");
        product.stock -= quantity;
        return product.stock;
      },
    },
    deliver: {
      input: z.string(),
      run(product, id) {
        product.stock += DELIVERY_PIECES;
        product.deliveries.push(id);
      },
    },
  },
  queries: { get: (product) => product },
  indexes: { stock: ["stock"] },
});

export interface OrderForm {
  customer: string;
  product: string;
  quantity: number;
  /** After how many milliseconds an alarm cancels the order unless it is paid. */
  payWithinMs: number | null;
  /** The generated ID of its job, or `null` if that is not known. Without it, the job has the order's ID. */
  job?: string | null | undefined;
}

export interface OrderValue extends OrderForm {
  state: "open" | "paid" | "cancelled";
  paidAt: number | null;
  /** Every change appends one step, so the length is the order's version. */
  steps: ("placed" | "packed" | "paid" | "cancelled")[];
}

export const Order = defineModel({
  schema: z.object({
    customer: z.string(),
    product: z.string(),
    quantity: z.int(),
    payWithinMs: z.number().nullable(),
    job: z.string().nullish(),
    state: z.enum(["open", "paid", "cancelled"]),
    paidAt: z.number().nullable(),
    steps: z.array(z.enum(["placed", "packed", "paid", "cancelled"])),
  }),
  initial: (_id: string): OrderValue => ({
    customer: "",
    product: "",
    quantity: 0,
    payWithinMs: null,
    state: "open",
    paidAt: null,
    steps: [],
  }),
  commands: {
    place(order, form: OrderForm, context) {
      Object.assign(order, form);
      order.steps.push("placed");
      if (form.payWithinMs !== null) context.alarms = { cancel: context.now + form.payWithinMs };
    },
    pay(order, _: undefined, context) {
      if (!context.exists) refuse("a restore has undone the order");
      if (order.state !== "open") refuse(`the order is ${order.state}`);
      order.state = "paid";
      order.paidAt = context.now;
      order.steps.push("paid");
      context.alarms = undefined;
    },
    /** Idempotent, because a job may run twice. Returns whether the order exists. */
    pack(order, _: undefined, context) {
      if (!context.exists) context.delete();
      else if (!order.steps.includes("packed")) order.steps.push("packed");
      return context.exists;
    },
  },
  queries: { get: (order) => order },
  alarm(order) {
    order.state = "cancelled";
    order.steps.push("cancelled");
  },
  indexes: { state: ["customer", "state"], paidAt: ["paidAt"] },
});

export const Cart = defineModel({
  initial: (_id: string) => ({ product: "" }),
  commands: {
    fill(cart, { product, ttlMs }: { product: string; ttlMs: number }, context) {
      cart.product = product;
      context.endsAt = context.now + ttlMs;
    },
  },
  queries: {
    remainingMs: (_cart, _: undefined, { endsAt, now }) => (endsAt ?? Infinity) - now,
  },
});

export interface Payment {
  order: string;
  customer: string;
  cents: number;
}

/** The confirmation of an order. */
export interface Letter {
  order: string;
  isSent: boolean;
}
