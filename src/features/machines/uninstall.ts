/** Removes Skein from a machine that the swarm no longer lists. */
import { ignoreStatus } from '../../client/connection-errors.ts'
import { ApiError } from '../../client/connection.ts'
import { shellWord } from '../../base/wording.ts'
import { LOCAL_PATHS, SETTINGS_PATH } from '../../setup/install/paths.ts'
import { withSettings } from '../../setup/install/settings-file.ts'
import { DATA_DIRECTORY_DEFAULT } from '../../setup/daemon-options.ts'
import { trialFiles } from '../../setup/trials/trial-files.ts'
import { openExecutables } from './executables.ts'
import type { Machine, MachineState } from './machine.ts'
import { aptScript } from './packages.ts'
import { IS_OWN_UNIT, VARIABLES_DROP_IN } from './units.ts'
import { UPLOAD_DIRECTORY, uploadExecutable } from './upload.ts'
import { waitUntilClear } from './waiting.ts'
import type { ContainerJson } from '../../api/containers/container-list-json.ts'

const TASK_LABEL = 'com.docker.swarm.task.id'

const { executable: EXECUTABLE, launcher: LAUNCHER, unit: UNIT } = LOCAL_PATHS

/** Prints the first way to uninstall that applies. */
const FIND_METHOD = `
status=$(dpkg-query --show --showformat '\${db:Status-Status}' skein 2>/dev/null) || :
case $status in '' | not-installed | config-files) ;; *) echo apt; exit ;; esac
if skein daemon --help 2>/dev/null | grep -q -e --uninstall; then echo skein
elif [ "$status" = config-files ]; then echo apt
elif [ -e ${UNIT} ] || [ -e ${DATA_DIRECTORY_DEFAULT} ] || [ -e ${SETTINGS_PATH} ]; then
  echo leftovers
fi`

/** `--uninstall` refuses a hand-written unit that has options, and apt does not know it. */
const REMOVE_UNIT = `if [ -f ${UNIT} ]; then
  systemctl --quiet disable --now skein.service
  if ${IS_OWN_UNIT}; then rm ${UNIT}; else mv ${UNIT} ${UNIT}.bak; fi
  systemctl daemon-reload
fi`

/** The link of an npm install belongs to npm. */
const REMOVE_FILES = `[ -L ${EXECUTABLE} ] || rm -f ${EXECUTABLE}
rm -rf ${LAUNCHER} ${VARIABLES_DROP_IN} ${trialFiles(EXECUTABLE).directory} ${UPLOAD_DIRECTORY}`

/** Returns the containers that do not belong to a service, and so do not move. */
export async function standaloneContainers({
  api,
  info,
}: MachineState): Promise<readonly ContainerJson[]> {
  const containers = info === undefined ? [] : await api.containers({ all: '1' })
  return containers.filter(({ Labels }) => !Object.hasOwn(Labels, TASK_LABEL))
}

/** @throws CommandError, ApiError, ConnectionError */
export async function uninstall(
  machine: Machine,
  state: MachineState,
  { shouldPurge }: { readonly shouldPurge: boolean },
): Promise<void> {
  const { shell, reporter } = machine
  const volumes = state.info === undefined ? [] : await emptyNode(machine, state)
  const method = (await shell.run('inspect the installation', FIND_METHOD)).trim()
  const steps = [REMOVE_UNIT]
  if (method !== '' && shouldPurge) steps.push(saveDataPaths(state))
  if (method === 'apt') steps.push(aptScript(`${shouldPurge ? 'purge' : 'remove'} skein`))
  else if (method !== '' && shouldPurge) {
    const program = method === 'skein' ? 'skein' : await uploadOwnExecutable(machine, state)
    steps.push(`${program} daemon --uninstall --purge >&2`)
  }
  await shell.run('uninstall Skein', [...steps, REMOVE_FILES].join('\n'))
  if (method === '') return reporter.step('Skein is not installed')
  if (shouldPurge) return reporter.step('Uninstalled Skein and deleted its data')
  const kept = volumes.length === 0 ? '' : `, including these volumes: ${volumes.join(', ')}`
  reporter.step(`Uninstalled Skein. Its data is kept in ${state.dataDirectory}${kept}`)
  if (state.hasUnit && state.info === undefined) {
    reporter.warn('the daemon was not running, so its containers run until the machine restarts')
  }
}

/** The purge reads the settings file, which lacks any paths that the unit or a drop-in has set. */
function saveDataPaths({ dataDirectory, socketPath }: MachineState): string {
  const lines = withSettings('', { SKEIN_DATA_DIR: dataDirectory, SKEIN_SOCKET: socketPath })
  return `printf '\\n%s' ${shellWord(lines)} >>${SETTINGS_PATH}`
}

/** Stops everything that the daemon runs, and returns the names of its volumes. */
async function emptyNode({ reporter }: Machine, state: MachineState): Promise<readonly string[]> {
  const { api } = state
  const query = { force: '1' }
  // A removed node leaves by itself when it hears of its removal, which can happen at any moment.
  await waitUntilClear(reporter, async () => {
    if ((await api.info()).Swarm.LocalNodeState === 'inactive') return undefined
    try {
      await api.client.call('POST', '/swarm/leave', { query })
      return undefined
    } catch (error) {
      if (error instanceof ApiError) return `the node to leave the swarm: ${error.message}`
      throw error
    }
  })
  for (const { Id } of await standaloneContainers(state)) {
    await api.client.call('POST', `/containers/${Id}/stop`)
    await api.client.call('DELETE', `/containers/${Id}`, { query }).catch(unlessRemoved)
  }
  return (await api.volumes()).map(({ Name }) => Name)
}

/** A container that was started with `--rm` is removed as soon as it stops. */
const unlessRemoved = ignoreStatus(404, 409)

/** The machine's own executable may be missing, or too old to uninstall itself. */
async function uploadOwnExecutable(machine: Machine, state: MachineState): Promise<string> {
  const executables = await openExecutables(undefined)
  return await uploadExecutable(machine, await executables.find(state.architecture))
}
