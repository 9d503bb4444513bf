/** `skein swarm backup`, `skein swarm restore` and `skein service resume` */
import { stat } from 'node:fs/promises'
import { Readable } from 'node:stream'
import { shellWord } from '../../../base/wording.ts'
import { CommandError, type Command, type CommandContext } from '../../../cli/parser/command.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { SNAPSHOT_FLAGS, fetchSnapshot, usesSnapshot } from './snapshots.ts'
import { TIMEOUT_FLAG, DETACH_FLAG } from '../../../cli/progress-timeout.ts'
import { waitForService } from '../../../cli/progress.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { runForEach } from '../../../cli/commands/run-for-each.ts'
import { readInput } from '../../../cli/client/input.ts'
import { writeAtomically } from '../../../cli/client/save-archive.ts'
import { readKey } from '../../../cli/client/prompt.ts'
import type { Declared } from '../../../http/skein-routes.ts'
import { BACKUP_BYTES_MAX } from '../../../store/specs/backup-limit.ts'

export const backup: Command = {
  usage: '[OPTIONS] FILE',
  short:
    'Back up services, networks, configs, secrets, webhooks and the policy to an encrypted file. ' +
    'Every backup gets a new key.',
  examples: [
    {
      help: "Save the swarm's definitions, and print the key to the file",
      line: 'skein swarm backup swarm.backup',
    },
  ],
  minimum: 1,
  maximum: 1,
  flags: [
    { name: 'force', short: 'f', kind: 'boolean', help: 'Replace an existing file' },
    { name: 'quiet', short: 'q', kind: 'boolean', help: 'Only display the key' },
  ],
  async run({ client, console }, args) {
    const [path = ''] = args.positionals
    const isUnconfirmed =
      !args.flag('force') &&
      (await stat(path).then(
        (stats) => stats.isFile(),
        () => false,
      ))
    // Scripts that replace yesterday's backup must keep working, so they only get a warning.
    if (isUnconfirmed && console.isTerminal) {
      throw new CommandError(
        `${path} already exists: choose another name, or use --force to replace it`,
      )
    }
    const { Key: key, Data: data } = await client.request('GET /skein/backup')
    await writeAtomically(path, Readable.from([Buffer.from(data, 'base64')]))
    if (isUnconfirmed) {
      console.writeError(
        `WARNING: replaced ${path}; the previous key does not open the new backup\n`,
      )
    }
    const text =
      `Saved to ${path}.\n\nTo restore it, run \`skein swarm restore ${shellWord(path)}\` on a manager and ` +
      `provide the following key:\n\n    ${key}\n\n` +
      'Store the key separately from the file. The backup cannot be read without it.\n'
    console.write(args.flag('quiet') ? `${key}\n` : text)
    return 0
  },
}

export const restore: Command = {
  usage: '[OPTIONS] [FILE]',
  short: 'Restore missing objects from a backup file, or from a snapshot',
  examples: [
    {
      help: 'Restore from a file, with the key that the backup printed',
      line: 'skein swarm restore swarm.backup < key.txt',
    },
    {
      help: 'Restore the newest scheduled backup into a new swarm',
      line: 'skein swarm restore --snapshot latest --repository-file repository.env',
    },
  ],
  minimum: 0,
  maximum: 1,
  flags: SNAPSHOT_FLAGS,
  async run(context, args) {
    const { client, console } = context
    const data = await readBackup(context, args)
    const key = await readKey(context, 'Please enter the backup key: ')
    const body = Readable.from([Buffer.from(`${key}\n`), data])
    for await (const result of client.lines('POST /skein/backup', { source: body })) {
      const { Restored: restored, Kept: kept, Refused: rejected, Notes: notes = [] } = result
      for (const name of restored) console.write(`${name}\n`)
      for (const name of kept) console.writeError(`${name}: already exists, left unchanged\n`)
      for (const text of [...notes, ...rejected]) console.writeError(`${text}\n`)
      if (rejected.length > 0) return 1
    }
    return 0
  },
}

async function readBackup(context: CommandContext, args: Arguments): Promise<Buffer> {
  const [path] = args.positionals
  if (usesSnapshot(args, path))
    return Buffer.from((await fetchSnapshot(context, args)).Data ?? '', 'base64')
  if (path === undefined) throw new CommandError('specify a backup file, or --snapshot')
  // Standard input supplies the key, so `-` is the name of a file.
  return await readInput('restore', path === '-' ? './-' : path, BACKUP_BYTES_MAX)
}

export const resume: Command = {
  usage: '[OPTIONS] SERVICE [SERVICE...]',
  short: 'Start restored services that are waiting for their volumes',
  minimum: 1,
  flags: [
    DETACH_FLAG,
    {
      name: 'node',
      kind: 'list',
      help: 'Node that has the data, if it differs from the one in the backup ([SLOT=]NODE)',
    },
    TIMEOUT_FLAG,
  ],
  async run(context, args) {
    const body = buildResumeRequest(args.list('node'))
    const startingIds: string[] = []
    let exitCode = await runForEach(context, args.positionals, async (reference) => {
      const {
        ID: id,
        Spec: { Mode: mode },
      } = await new SwarmApi(context.client).service(reference)
      await context.client.request('POST /skein/services/{id}/resume', { parameters: { id }, body })
      // A restored job does not run until it is updated, so there is nothing to wait for.
      if ((mode?.ReplicatedJob ?? mode?.GlobalJob) === undefined) startingIds.push(id)
      return reference
    })
    if (args.flag('detach')) return exitCode
    for (const id of startingIds)
      exitCode = Math.max(exitCode, await waitForService(context, id, args))
    return exitCode
  },
}

/** Builds the request body from the values of `--node`. */
function buildResumeRequest(
  values: readonly string[],
): Declared<'POST /skein/services/{id}/resume', 'request'> {
  const nodes = new Map<string, string>()
  for (const value of values) {
    const [, slot = '', node] = /^(?:([1-9]\d*)=)?([^=]+)$/.exec(value) ?? []
    if (node === undefined) throw new CommandError(`--node "${value}": expected NODE or SLOT=NODE`)
    if (nodes.has(slot)) throw new CommandError(`--node "${value}": a slot can have only one node`)
    nodes.set(slot, node)
  }
  const { '': Node, ...Slots } = Object.fromEntries(nodes)
  return { ...(Node !== undefined && { Node }), Slots }
}
