/**
 * Replaces a machine's installation, and puts the old one back if the new daemon does not come up.
 *
 * The old installation can be of any kind, so the script saves the files that `daemon --install`
 * writes. It runs as a transient systemd unit, and so finishes even if the SSH connection is cut.
 */
import { shellWord } from '../../base/wording.ts'
import { INSTALLED_FILES } from '../../setup/install/paths.ts'
import { CommandError } from '../../cli/parser/command.ts'
import type { Machine, MachineState } from './machine.ts'
import { VARIABLES_DROP_IN, installCommand, setUnitAside } from './units.ts'
import { UPLOAD_DIRECTORY } from './upload.ts'

const UNIT = 'skein-machine-upgrade.service'
const DIRECTORY = `${UPLOAD_DIRECTORY}/upgrade`

/** The number of checks, one a second, that the same daemon process must pass in a row. */
const STABLE_CHECKS = 5
/** The old daemon gets at least this long, whatever `--timeout` says. */
const RESTORE_TIMEOUT_SECONDS = 300

const WAIT_FOR_UNIT = `while systemctl --quiet is-active ${UNIT}; do sleep 0.2; done`

interface Replacement {
  /** The verified executable on the machine. */
  readonly program: string
  readonly timeoutMs: number
}

/** Waits for an upgrade that an interrupted command has left running. */
export async function awaitEarlierReplacement({ shell }: Machine): Promise<void> {
  await shell.run('wait for an earlier upgrade', `{ ${WAIT_FOR_UNIT}; } 2>/dev/null`)
}

/** @throws CommandError if the new daemon did not come up, saying what runs now */
export async function replaceInstallation(
  { shell }: Machine,
  state: MachineState,
  replacement: Replacement,
): Promise<void> {
  // After a power cut in the middle, only the earlier backup holds an installation that worked.
  const discardBackup = state.info === undefined ? '' : `rm -rf ${DIRECTORY}`
  const output = await shell.run(
    'upgrade',
    `${discardBackup}
mkdir -p ${DIRECTORY}; chmod 700 ${DIRECTORY}; cd ${DIRECTORY}; rm -f result
printf %s ${shellWord(replacementScript(state, replacement))} >script
systemd-run --quiet --collect --unit ${UNIT} sh ${DIRECTORY}/script
${WAIT_FOR_UNIT}
cat result 2>/dev/null || echo stopped
tail -n 12 log`,
  )
  const [result = '', ...log] = output.trimEnd().split('\n')
  if (result === 'upgraded') return
  throw new CommandError([OUTCOMES[result] ?? OUTCOMES['stopped'], ...log].join('\n'))
}

const OUTCOMES: Readonly<Record<string, string>> = {
  restored: 'the new daemon did not come up, so the old version was put back and is running:',
  broken:
    'the new daemon did not come up. The old version was put back, but does not run either; see ' +
    '"journalctl -u skein" on the machine:',
  stopped: 'the upgrade stopped before it had finished; run the command again:',
}

function replacementScript(state: MachineState, { program, timeoutMs }: Replacement): string {
  const seconds = Math.ceil(timeoutMs / 1000)
  return `cd ${DIRECTORY}; exec >log 2>&1
files='${[...INSTALLED_FILES, VARIABLES_DROP_IN].join(' ')}'
${healthFunctions(state)}

runs_new_executable() {
  [ "$(sha256sum <"/proc/$(daemon_pid)/exe")" = "$(sha256sum <${program})" ] && return
  echo 'skein.service still starts another program; see "systemctl cat skein"'
  return 1
}

install_new() {
  ${setUnitAside(state)}
  timeout ${seconds} ${installCommand(program, state.unitSettings)} && return
  [ $? != 124 ] || echo 'The daemon was not ready after ${seconds} s'
  return 1
}

if [ ! -d backup ]; then
  rm -rf partial; mkdir partial
  for file in $files; do
    mkdir -p "partial$(dirname $file)"
    [ ! -e $file ] && [ ! -L $file ] || cp -a $file partial$file || exit
  done
  sync -f partial; mv partial backup
fi

deadline=$(($(uptime) + ${seconds}))
socket=${shellWord(state.socketPath)}
if install_new && becomes_healthy ${program} -H "$socket" && runs_new_executable; then
  echo upgraded >result
  exit
fi

# Containers are in units of their own, and are not affected.
timeout 5 systemctl stop skein.service || systemctl kill --kill-who main --signal KILL skein.service
for file in $files; do
  if [ -e backup$file ] || [ -L backup$file ]; then
    mv -f backup$file $file.old && mv -f $file.old $file
  else
    rm -f $file
  fi
done
sync; rm -rf backup
systemctl daemon-reload
systemctl reset-failed skein.service 2>/dev/null
systemctl restart --no-block skein.service
deadline=$(($(uptime) + ${Math.max(seconds, RESTORE_TIMEOUT_SECONDS)}))
if becomes_healthy ${state.cli}; then echo restored >result; else echo broken >result; fi
`
}

/** A daemon that was in a swarm must return to it. */
function healthFunctions(state: MachineState): string {
  const wasHealthy = state.info !== undefined && state.info.Swarm.LocalNodeState !== 'error'
  const wasInactive = !wasHealthy || state.info.Swarm.LocalNodeState === 'inactive'
  const healthyStates = ['active', 'locked', ...(wasInactive ? ['inactive'] : [])].join(' | ')
  const query = `info --format '{{.Swarm.LocalNodeState}}'`
  return `uptime() { cut -d. -f1 /proc/uptime; }
daemon_pid() { systemctl show --property MainPID --value skein.service; }

# The arguments are the command that runs the CLI.
becomes_healthy() {
  checks=0; last=; problem='it did not answer'
  while [ $checks -lt ${STABLE_CHECKS} ]; do
    if [ $checks = 0 ] && [ "$(uptime)" -ge $deadline ]; then
      echo "The daemon is not healthy: $problem"
      return 1
    fi
    [ -z "$last" ] || sleep 1
    pid=$(daemon_pid)
    [ "$pid" = "\${last:-$pid}" ] || checks=-1
    last=$pid
    answer=$(timeout 60 "$@" ${query} 2>&1)
    case $answer in
      ${healthyStates}) checks=$((checks + 1)) ;;
      error) checks=0; problem=$(timeout 60 "$@" info --format '{{.Swarm.Error}}' 2>&1) ;;
      *) checks=0; problem=\${answer:-$problem} ;;
    esac
  done
}`
}
