/** `skein volume snapshots`, and the `--snapshot` flag of `volume restore` and `swarm restore`. */
import { CREDENTIAL_BYTES_MAX } from '../../../base/bounded-read.ts'
import { parseResticSettings } from '../../../formats/restic-settings.ts'
import type { RestoreJson, SnapshotBody, SnapshotJson } from '../api-types.ts'
import { agoText, sizeText } from '../../../cli/output/human.ts'
import { printRows } from '../../../cli/output/table.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, FORMAT_FLAG, QUIET_FLAG } from '../../../cli/parser/command.ts'
import type { Command, CommandContext, Flag } from '../../../cli/parser/command.ts'
import { readInput } from '../../../cli/client/input.ts'
import { NODE_FLAG } from '../../../cli/commands/volume-nodes.ts'

/** restic abbreviates IDs to this length. */
const SHORT_ID_LENGTH = 8

const REPOSITORY_FLAGS: readonly Flag[] = [
  {
    name: 'repository',
    kind: 'string',
    value: 'secret',
    help: 'Secret that describes the backup repository (default: the one in use)',
  },
  {
    name: 'repository-file',
    kind: 'string',
    value: 'file',
    help: 'Read the description of the backup repository from a file',
  },
]

export const SNAPSHOT_FLAGS: readonly Flag[] = [
  {
    name: 'snapshot',
    kind: 'string',
    value: 'id',
    help: 'Restore a snapshot of a scheduled backup, by its ID or "latest"',
  },
  ...REPOSITORY_FLAGS,
]

export const FROM_SITE_FLAG: Flag = {
  name: 'from-site',
  kind: 'string',
  value: 'site',
  help: "Restore a snapshot of this site (default: the node's own site)",
}

export const snapshots: Command = {
  usage: '[OPTIONS] [VOLUME]',
  short: 'List the snapshots that scheduled backups have made, oldest first',
  minimum: 0,
  maximum: 1,
  flags: [
    FORMAT_FLAG,
    { ...NODE_FLAG, help: 'Read the repository from this node (managers only)' },
    { ...QUIET_FLAG, help: 'Only display snapshot IDs' },
    ...REPOSITORY_FLAGS,
  ],
  async run(context, args) {
    const body = { ...(await requestBody(context, args)), Volume: args.positionals[0] }
    const found = await context.client.request('POST /skein/snapshots/list', { body })
    const rows = found.map((snapshot) => ({
      ID: snapshot.ID.slice(0, SHORT_ID_LENGTH),
      CreatedAt: timeText(snapshot),
      CreatedSince: agoText(snapshot.Time, context.now()),
      Volume: snapshot.Volume,
      VolumeID: snapshot.VolumeID.slice(0, 12),
      Size: sizeText(snapshot.Size),
      Replica: snapshot.Service && `${snapshot.Service}.${snapshot.Replica}`,
      Node: snapshot.Node,
      Site: snapshot.Site ?? '',
      Checked: checkText(snapshot, context.now()),
    }))
    await printRows(context, rows, {
      args,
      identifier: 'ID',
      columns: [
        ['SNAPSHOT', 'ID'],
        ['CREATED', 'CreatedAt'],
        ['VOLUME', 'Volume'],
        ['VOLUME ID', 'VolumeID'],
        ['SIZE', 'Size'],
        ['REPLICA', 'Replica'],
        ['NODE', 'Node'],
        ...(rows.some(({ Site }) => Site !== '') ? [['SITE', 'Site'] as const] : []),
        ['CHECKED', 'Checked'],
      ],
    })
    const { Damage: damage } = found[0] ?? {}
    if (damage !== undefined)
      context.console.writeError(`warning: the repository is damaged: ${damage}\n`)
    return 0
  },
}

/** Whether the command restores a snapshot. `source` is its other source of data, if given. */
export function usesSnapshot(args: Arguments, source: string | undefined): boolean {
  if (args.has('snapshot') && source !== undefined)
    throw new CommandError('--snapshot cannot be used together with a file')
  const flag = [...REPOSITORY_FLAGS, FROM_SITE_FLAG].find(({ name }) => args.has(name))
  if (flag === undefined || args.has('snapshot')) return args.has('snapshot')
  throw new CommandError(`--${flag.name} needs --snapshot ID or --snapshot latest`)
}

/** Returns the given {@link SNAPSHOT_FLAGS} as words, for a command that is suggested. */
export function snapshotOptions(args: Arguments): string[] {
  const given = [...SNAPSHOT_FLAGS, FROM_SITE_FLAG].filter(({ name }) => args.has(name))
  return given.flatMap(({ name }) => [`--${name}`, args.text(name) ?? ''])
}

/** Restores a volume or, without one, fetches the swarm's state. Says which snapshot it used. */
export async function fetchSnapshot(
  context: CommandContext,
  args: Arguments,
  volume?: { readonly name: string; readonly node: string | undefined },
): Promise<RestoreJson> {
  const { client, console } = context
  const body = { ...(await requestBody(context, args)), Snapshot: args.text('snapshot') }
  const result =
    volume === undefined
      ? await client.request('POST /skein/snapshots/state', { body })
      : await client.request('POST /skein/snapshots/volumes/{name}/restore', {
          parameters: { name: volume.name },
          body: { ...body, Node: volume.node, Site: args.text('from-site') },
        })
  const { Snapshot: snapshot, KeptAs: keptAs, Warnings: warnings } = result
  const id = snapshot.ID.slice(0, SHORT_ID_LENGTH)
  console.writeError(`Using snapshot ${id}, made on ${snapshot.Node} at ${timeText(snapshot)}\n`)
  if (keptAs !== undefined) console.writeError(`The previous data is now in volume ${keptAs}\n`)
  for (const warning of warnings) console.writeError(`warning: ${warning}\n`)
  return result
}

async function requestBody({ console }: CommandContext, args: Arguments): Promise<SnapshotBody> {
  const [Secret, path, Node] = ['repository', 'repository-file', 'node'].map((name) => {
    return args.text(name)
  })
  if (path === undefined) return { Secret, Node }
  if (Secret !== undefined) throw new CommandError('use either --repository or --repository-file')
  const content = await readInput('settings', path, CREDENTIAL_BYTES_MAX)
  for (const warning of parseResticSettings(content, 'the repository file').warnings)
    console.writeError(`warning: ${warning}\n`)
  return { Settings: content.toString('base64'), Node }
}

function checkText({ Checked: time, Damage: damage }: SnapshotJson, nowMs: number): string {
  if (time === undefined) return 'not yet'
  return `${agoText(time, nowMs)}${damage === undefined ? '' : ' (repository damaged)'}`
}

function timeText({ Time: time }: SnapshotJson): string {
  return new Date(time).toISOString().replace(/T([\d:]+).*/, ' $1 UTC')
}
