/** Initial values of an empty log: no members, no term and no vote. */
import type { ConfState, HardState } from '../core/log/entry.ts'
import type { LogContents } from './interfaces.ts'

export const EMPTY_CONFIGURATION: ConfState = {
  voters: [],
  votersOutgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
}

export const EMPTY_HARD_STATE: HardState = { term: 0, vote: 0, commit: 0 }

export const EMPTY_BASE: LogContents['base'] = { index: 0, term: 0, conf: EMPTY_CONFIGURATION }
