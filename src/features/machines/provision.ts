/**
 * The steps that `machine init` and `machine add` share. Each step looks at the machine first and
 * skips what is already done, so a command can be run again after an interruption.
 */
import { FULL_ACCESS_GROUP } from '../../http/callers.ts'
import { printableData } from '../../base/printable.ts'
import { pluralise, shellWord } from '../../base/wording.ts'
import type { Finding } from '../../setup/doctor/doctor.ts'
import { SETTINGS_PATH } from '../../setup/install/paths.ts'
import { compareVersions } from '../../formats/semver.ts'
import { CommandError } from '../../cli/parser/command.ts'
import type { Executables } from './executables.ts'
import { unlessUnavailable, type Machine, type MachineState } from './machine.ts'
import { installPackages } from './packages.ts'
import { installCommand, setUnitAside } from './units.ts'
import { deleteUpload, uploadExecutable } from './upload.ts'
import { waitUntilClear } from './waiting.ts'
import type { InfoJson } from '../../api/system/info-json.ts'

export interface Provisioning {
  readonly executables: Executables
  readonly daemonFlags: readonly string[]
  readonly installsBuilder: boolean
  /** Called before anything is changed on a machine that is in a swarm. Throws to refuse it. */
  readonly assertOwnSwarm: (swarm: InfoJson['Swarm']) => void | Promise<void>
  /** Whether the machine holds the identity of a node that the swarm has removed. */
  readonly isFormerNode?: (swarm: InfoJson['Swarm']) => Promise<boolean>
}

/** A node that was removed while it was down leaves as soon as it reaches a manager. */
const LEAVE_WAIT = {
  timeoutMs: 90_000,
  advice: 'Run "skein swarm leave --force" on the machine, and then this command again.',
}

/** A machine whose daemon answers. */
export type RunningState = MachineState & { readonly info: InfoJson }

/** Leaves a running daemon on the machine, which the user may use. @throws CommandError */
export async function provision(machine: Machine, plan: Provisioning): Promise<RunningState> {
  const { shell, reporter } = machine
  const { executables, daemonFlags } = plan
  const before = await startIfInstalled(machine)
  const isMember = await checkMembership(machine, before, plan)
  const version = before.info?.ServerVersion
  const isOlder = version === undefined || compareVersions(version, executables.version) < 0
  const file = isOlder && !isMember ? await executables.find(before.architecture) : undefined
  if (file === undefined) assertCanSave(before, daemonFlags)
  const { dataDirectory } = before
  await installPackages(shell, reporter, {
    ...plan,
    dataDirectory,
    file,
  })
  if (file === undefined) {
    reporter.step(`Skein ${version} is already installed`)
    if (isOlder) reporter.warn(`to install ${executables.version}, run "skein machine upgrade"`)
  }
  let state = before
  if (file !== undefined || daemonFlags.length > 0) {
    const program = file === undefined ? before.program : await uploadExecutable(machine, file)
    reporter.step(file === undefined ? 'Saving the daemon options' : 'Starting the daemon')
    const command = installCommand(program, [...before.unitSettings, ...daemonFlags])
    await shell.run('install the daemon', `${setUnitAside(before)}\n${command} >&2`)
    state = await machine.inspect()
    // The daemon may have found an earlier membership in its data directory.
    await checkMembership(machine, state, plan)
  }
  const info = await unlessUnavailable(state.api.info())
  if (info === undefined) {
    throw new CommandError('the daemon does not answer; see "journalctl -u skein" on the machine')
  }
  // An interrupted run may have left one too. On a member, it would belong to an upgrade.
  if (!isMember) await deleteUpload(shell)
  await grantAccess(machine)
  return { ...state, info }
}

function assertCanSave({ hasLauncher, info }: MachineState, daemonFlags: readonly string[]): void {
  if (hasLauncher || daemonFlags.length === 0) return
  throw new CommandError(
    `this installation of Skein ${info?.ServerVersion} cannot save options; set them in ${SETTINGS_PATH}`,
  )
}

/** A stopped daemon cannot say which version it is, or whether it belongs to a swarm. */
async function startIfInstalled(machine: Machine): Promise<MachineState> {
  const state = await machine.inspect()
  if (!state.hasUnit || state.info !== undefined) return state
  machine.reporter.step('Starting the installed daemon')
  // If it cannot start, it is installed again.
  await machine.shell.attempt('systemctl start skein.service')
  return await machine.inspect()
}

/** Returns whether the machine is in the swarm. @throws CommandError if it is in another one */
async function checkMembership(
  { reporter }: Machine,
  { api, info }: MachineState,
  { assertOwnSwarm, isFormerNode }: Provisioning,
): Promise<boolean> {
  if (info === undefined) return false
  let swarm = info.Swarm
  await waitUntilClear(reporter, async () => {
    if (swarm.LocalNodeState !== 'pending') return undefined
    swarm = (await api.info()).Swarm
    return 'an earlier attempt to join'
  })
  if (await isFormerNode?.(swarm)) {
    const obstacle = async (): Promise<string | undefined> => {
      swarm = (await api.info()).Swarm
      return swarm.LocalNodeState === 'inactive' ? undefined : 'the removed node to leave the swarm'
    }
    await waitUntilClear(reporter, obstacle, LEAVE_WAIT)
  }
  if (swarm.LocalNodeState === 'inactive') return false
  if (swarm.LocalNodeState !== 'active') {
    throw new CommandError(`the machine is in a swarm, but cannot take part: ${swarm.Error}`)
  }
  await assertOwnSwarm(swarm)
  return true
}

async function grantAccess({ shell, reporter }: Machine): Promise<void> {
  const user = shellWord(shell.user)
  const script = `[ "$(id -u ${user})" != 0 ] || exit 0
case " $(id -Gn ${user}) " in *' ${FULL_ACCESS_GROUP} '*) exit 0 ;; esac
gpasswd --add ${user} ${FULL_ACCESS_GROUP}`
  const output = await shell.run(`add ${shell.user} to the group ${FULL_ACCESS_GROUP}`, script)
  if (output !== '') reporter.step(`Added ${shell.user} to the group ${FULL_ACCESS_GROUP}`)
}

/** Prints the warnings and failures of `skein doctor`. Returns false if a check failed. */
export async function reportDoctor(
  { shell, reporter }: Machine,
  { cli }: MachineState,
): Promise<boolean> {
  const { output, errors } = await shell.attempt(`${cli} doctor --format json`)
  if (!output.startsWith('{')) throw new CommandError(`cannot run skein doctor: ${errors}`)
  const { findings } = printableData(JSON.parse(output) as { readonly findings: Finding[] })
  const problems = findings.filter(({ level }) => level !== 'pass')
  reporter.step(
    `doctor: ${findings.length - problems.length} of ${pluralise(findings.length, 'check')} passed`,
  )
  for (const { level, check, message, advice } of problems) {
    reporter.step(`  ${level.toUpperCase()}  ${check}: ${message}`)
    if (advice !== undefined) reporter.step(`        ${advice}`)
  }
  return problems.every(({ level }) => level !== 'fail')
}
