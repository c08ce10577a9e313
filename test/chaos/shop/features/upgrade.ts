/** Accounts keep returning to their old shape, so that every other feature meets `upgrade`. */
import { anyOf, type Feature } from "../feature.ts";
import { CUSTOMERS, TILL } from "../models.ts";

export const upgrade: Feature = {
  actions: {
    "store an account in its old shape": {
      pauseMs: 1_500,
      run: ({ shop }) => shop.accounts.at(anyOf([...CUSTOMERS, TILL])).storeOldShape(),
    },
  },
  always: {
    *"functions see only the current shape"({ accounts }) {
      for (const [name, account] of accounts)
        if ("balance" in account || !Number.isInteger(account.cents)) yield name;
    },
  },
};
