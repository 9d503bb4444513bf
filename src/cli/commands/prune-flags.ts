/** Flags that `prune` commands share. */
import { FILTER_FLAG, type Flag } from '../parser/command.ts'

/** `--filter` has no shorthand here, because Docker uses `-f` for `--force`. */
const { short: _short, ...longFilter } = FILTER_FLAG

export const PRUNE_FILTER_FLAG: Flag = longFilter

export const ALL_IMAGES_FLAG: Flag = {
  name: 'all',
  short: 'a',
  kind: 'boolean',
  help: 'Remove all unused images, not just dangling ones',
}

export const PRUNE_FLAGS: readonly Flag[] = [
  PRUNE_FILTER_FLAG,
  {
    name: 'force',
    short: 'f',
    kind: 'boolean',
    help: 'Do not prompt for confirmation (this command never prompts)',
  },
]
