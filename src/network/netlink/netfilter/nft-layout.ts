/** Constants of nf_tables. Source: `include/uapi/linux/netfilter/nf_tables.h`. */

export const NFT_MSG = {
  newTable: 0,
  getTable: 1,
  deleteTable: 2,
  newChain: 3,
  getChain: 4,
  newRule: 6,
  getRule: 7,
  newElement: 12,
  getElement: 13,
  deleteElement: 14,
  newGeneration: 15,
  getGeneration: 16,
  getObject: 19,
  resetObject: 21,
} as const

export const GENERATION_ATTR = { id: 1 } as const
export const TABLE_ATTR = { name: 1 } as const
export const RULE_ATTR = { table: 1, chain: 2, expressions: 4 } as const
export const CHAIN_ATTR = { table: 1, name: 3, hook: 4, policy: 5, type: 7 } as const
export const OBJECT_ATTR = { table: 1, name: 2, data: 4 } as const
export const COUNTER_ATTR = { packets: 2 } as const
export const HOOK_ATTR = { number: 1, priority: 2 } as const
export const HOOKS = { prerouting: 0, input: 1, forward: 2, output: 3, postrouting: 4 } as const
export const POLICY = { drop: 0, accept: 1 } as const

export const ELEMENT_LIST_ATTR = { table: 1, set: 2, elements: 3 } as const
export const LIST_ELEMENT = 1
export const ELEMENT_ATTR = {
  key: 1,
  data: 2,
  flags: 3,
} as const
export const ELEMENT_FLAG_INTERVAL_END = 1
export const DATA_ATTR = { value: 1, verdict: 2 } as const
export const VERDICT_ATTR = { code: 1, chain: 2 } as const
/** Verdict codes. The negative ones are specific to nf_tables. */
export const VERDICT_CODE = { drop: 0, accept: 1, jump: -3, goto: -4, return: -5 } as const
