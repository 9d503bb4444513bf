/** `skein swarm update | unlock | unlock-key` */
import {
  CommandError,
  rejectFlags,
  type Command,
  type CommandContext,
  type Flag,
} from '../../parser/command.ts'
import type { ClusterSpec } from '../../../store/specs/cluster-spec.ts'
import { readKey } from '../../client/prompt.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { SETTING_FLAGS, applySettingFlags } from './swarm-settings.ts'
import { STATE_BACKUP_FLAGS } from '../../../store/specs/backup-labels.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { printWarnings } from '../print-warnings.ts'
import { printQuorumWarning } from '../node/quorum-warning.ts'

const BACKUP_FLAGS: readonly Flag[] = [
  {
    name: 'backup-schedule',
    kind: 'string',
    value: 'cron',
    help: 'Back up the swarm\'s state on this schedule, in UTC ("off" removes all backup settings)',
  },
  {
    name: 'backup-repository',
    kind: 'string',
    value: 'secret',
    help: 'Secret that describes the repository for these backups',
  },
  {
    name: 'backup-key',
    kind: 'string',
    value: 'secret',
    help: 'Secret with the key that encrypts these backups',
  },
  { name: 'backup-keep', kind: 'uint', help: 'Number of these backups to keep (default 30)' },
]

export const update: Command = {
  usage: '[OPTIONS]',
  short: 'Update the swarm',
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'autolock',
      kind: 'boolean',
      help: 'Change manager autolocking (an unlock key is required to restart a manager)',
    },
    ...BACKUP_FLAGS,
    ...SETTING_FLAGS,
  ],
  async run(context, args) {
    const autolock = args.has('autolock') ? args.flag('autolock') : undefined
    const api = new SwarmApi(context.client)
    const { Spec: spec, Version: version } = await api.swarm()
    const changes: Partial<ClusterSpec> = {
      ...applySettingFlags(args, spec),
      ...applyBackupFlags(args, spec),
      ...(autolock === undefined ? {} : { EncryptionConfig: { AutoLockManagers: autolock } }),
    }
    if (Object.keys(changes).length === 0)
      throw new CommandError('nothing to update: specify at least one option')
    // The setting and the key are separate changes, so a power cut can leave only the setting.
    const needsKey = autolock === true && (await fetchUnlockKey(context)) === ''
    const query = { version: String(version.Index), rotateManagerUnlockKey: String(needsKey) }
    printWarnings(context, (await api.updateSwarm({ ...spec, ...changes }, query)) ?? {})
    context.console.write('Swarm updated.\n')
    if (autolock === true) context.console.write(unlockKeyText(await fetchUnlockKey(context)))
    if (args.has('managers') || autolock === true)
      await warnAboutRepair(context, { ...spec, ...changes })
    return 0
  },
}

export const unlock: Command = {
  usage: '',
  short: 'Unlock this manager after a restart',
  minimum: 0,
  maximum: 0,
  flags: [],
  async run(context) {
    const UnlockKey = await readKey(context, 'Please enter unlock key: ')
    await context.client.call('POST', '/swarm/unlock', { body: { UnlockKey } })
    return 0
  },
}

export const unlockKey: Command = {
  usage: '[OPTIONS]',
  short: 'Display or rotate the manager unlock key',
  minimum: 0,
  maximum: 0,
  flags: [
    { name: 'quiet', short: 'q', kind: 'boolean', help: 'Only display the key' },
    { name: 'rotate', kind: 'boolean', help: 'Rotate the unlock key' },
  ],
  async run(context, args) {
    const { client, console } = context
    if (args.flag('rotate')) {
      const { Spec: spec, Version: version } = await new SwarmApi(client).swarm()
      if (spec.EncryptionConfig?.AutoLockManagers !== true) throw autolockDisabledError()
      const query = { version: String(version.Index), rotateManagerUnlockKey: 'true' }
      await client.call('POST', '/swarm/update', { query, body: spec })
      if (!args.flag('quiet')) console.write('Successfully rotated manager unlock key.\n\n')
    }
    const key = await fetchUnlockKey(context)
    if (key === '') throw autolockDisabledError()
    console.write(args.flag('quiet') ? `${key}\n` : unlockKeyText(key))
    return 0
  },
}

/** Returns the instructions that accompany the unlock key. */
export function unlockKeyText(key: string): string {
  return (
    'To unlock a swarm manager after it restarts, run the `skein swarm unlock` command and provide ' +
    `the following key:\n\n    ${key}\n\n` +
    'Store this key in a safe place. A restarted manager cannot rejoin the swarm without it.\n'
  )
}

/** Fetches the unlock key, which is empty if autolock is disabled. */
export async function fetchUnlockKey({ client }: CommandContext): Promise<string> {
  const response = (await client.call('GET', '/swarm/unlockkey')) as { readonly UnlockKey: string }
  return response.UnlockKey
}

function autolockDisabledError(): CommandError {
  return new CommandError(
    'no unlock key is set: enable autolock with `skein swarm update --autolock`',
  )
}

/** Says what could keep the swarm from maintaining its managers. */
async function warnAboutRepair(context: CommandContext, spec: ClusterSpec): Promise<void> {
  if ((spec.Managers ?? 0) === 0) return
  const api = new SwarmApi(context.client)
  const [report, { DriverStatus }] = await Promise.all([api.status(), api.info()])
  const lack = report?.Problems.find(({ Kind }) => Kind === 'no-manager-candidate')
  const warnings = [
    lack && `${lack.Reason}; ${lack.Advice}`,
    // An older daemon stores settings that it does not know.
    DriverStatus.some(([name]) => name === 'Manager Target')
      ? undefined
      : 'no manager will be replaced until all nodes are upgraded',
    spec.EncryptionConfig?.AutoLockManagers === true
      ? 'with autolock, a promoted candidate stays locked after a restart, unless its daemon ' +
        'can unlock itself, for example with --unlock-tpm'
      : undefined,
  ]
  for (const warning of warnings) printQuorumWarning(context, warning)
}

/** Returns the new labels, if the flags change any. */
function applyBackupFlags(
  args: Arguments,
  { Labels: current = {} }: Partial<ClusterSpec>,
): Partial<ClusterSpec> {
  const changed = Object.entries(STATE_BACKUP_FLAGS).filter(([, flag]) => args.has(flag))
  if (changed.length === 0) return {}
  const isOff = args.text('backup-schedule') === 'off'
  const settings = changed.map(([, flag]) => flag).filter((flag) => flag !== 'backup-schedule')
  if (isOff) rejectFlags(args, settings, 'cannot be used with --backup-schedule off')
  const entries = [
    ...Object.entries(current),
    ...changed.map(([label, flag]) => [label, args.text(flag) ?? ''] as const),
  ]
  const kept = entries.filter(([label]) => !isOff || !Object.hasOwn(STATE_BACKUP_FLAGS, label))
  return { Labels: Object.fromEntries(kept) }
}
