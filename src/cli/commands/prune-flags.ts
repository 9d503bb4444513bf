/** Flags that all `prune` commands have. */
import { FILTER_FLAG } from '../parser/command.ts'
import type { Flag } from '../parser/command.ts'

/** `-f` is docker's short word for `--force` here. */
const { short: _short, ...longFilter } = FILTER_FLAG

export const PRUNE_FLAGS: readonly Flag[] = [
  longFilter,
  {
    name: 'force',
    short: 'f',
    kind: 'boolean',
    help: 'Do not prompt for confirmation (Skein never prompts)',
  },
]
