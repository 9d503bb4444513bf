/**
 * Builds the shell commands that install the daemon's unit. `skein daemon --install` refuses to
 * replace a hand-written unit that has options, so these commands carry the options over.
 */
import { dirname } from 'node:path'
import { shellWord } from '../../base/wording.ts'
import { LOCAL_PATHS } from '../../setup/install/paths.ts'
import { UNIT_MARKER } from '../../setup/install/unit.ts'
import type { MachineState } from './machine.ts'

const { unit: UNIT } = LOCAL_PATHS

/** Keeps the variables of a hand-written unit, such as a proxy. */
export const VARIABLES_DROP_IN = `${UNIT}.d/previous-unit.conf`

export const IS_OWN_UNIT = `grep -qs ${shellWord(`^${UNIT_MARKER}`)} ${UNIT}`
const IS_HAND_WRITTEN_UNIT = `[ -f ${UNIT} ] && ! ${IS_OWN_UNIT}`

/** The options of a daemon that is not running are unknown, so its unit is left to `--install`. */
export function setUnitAside({ info }: MachineState): string {
  if (info === undefined) return ':'
  return `if ${IS_HAND_WRITTEN_UNIT}; then
  if variables=$(grep '^ *Environment' ${UNIT} | grep -v '= *-*/etc/default/skein *$'); then
    mkdir -p ${dirname(VARIABLES_DROP_IN)}
    (umask 077; printf '[Service]\\n%s\\n' "$variables" >${VARIABLES_DROP_IN})
  fi
  mv ${UNIT} ${UNIT}.bak
fi`
}

/** `--force` lets it replace the executable of the Debian package. */
export function installCommand(program: string, flags: readonly string[]): string {
  return [program, 'daemon --install --force', ...flags.map(shellWord)].join(' ')
}
