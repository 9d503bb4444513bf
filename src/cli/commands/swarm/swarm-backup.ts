/** `skein swarm backup`, `skein swarm restore` and `skein service resume` */
import { readFile } from 'node:fs/promises'
import { Readable } from 'node:stream'
import { CommandError } from '../../parser/command.ts'
import type { Command } from '../../parser/command.ts'
import { TIMEOUT_FLAG } from '../../progress-timeout.ts'
import { waitForService } from '../../progress.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import { forEach } from '../each.ts'
import { openError } from '../image/image.ts'
import { writeAtomically } from '../../client/save-archive.ts'
import { enteredKey } from './swarm-lock.ts'

interface BackupJson {
  readonly Key: string
  readonly Data: string
}

interface RestoreJson {
  readonly Restored: readonly string[]
  readonly Kept: readonly string[]
  readonly Refused: readonly string[]
  /** Absent from the answers of release 0.2.0. */
  readonly Notes?: readonly string[]
}

/** `swarm backup` */
export const backup: Command = {
  usage: '[OPTIONS] FILE',
  short: 'Save services, networks, configs and secrets to a sealed file',
  minimum: 1,
  maximum: 1,
  flags: [{ name: 'quiet', short: 'q', kind: 'boolean', help: 'Only display the key' }],
  async run({ client, console }, given) {
    const [path = ''] = given.positionals
    const { Key: key, Data: data } = (await client.get('/skein/backup')) as BackupJson
    await writeAtomically(path, Readable.from([Buffer.from(data, 'base64')]))
    const text =
      `Saved to ${path}.\n\nTo restore it, run \`skein swarm restore ${path}\` on a manager and ` +
      `provide the following key:\n\n    ${key}\n\n` +
      'Keep the key apart from the file: without it nobody can read the file.\n'
    console.write(given.flag('quiet') ? `${key}\n` : text)
    return 0
  },
}

/** `swarm restore` */
export const restore: Command = {
  usage: 'FILE',
  short: 'Make what a backup has and the swarm has not',
  minimum: 1,
  maximum: 1,
  flags: [],
  async run(context, given) {
    const { client, console } = context
    const [path = ''] = given.positionals
    const data = await readFile(path).catch((error: Error) => {
      throw new CommandError(openError(path, error))
    })
    const key = await enteredKey(context, 'Please enter the key of the backup: ')
    const body = Readable.from([Buffer.from(`${key}\n`), data])
    for await (const answer of client.upload('/skein/backup', body)) {
      const {
        Restored: made,
        Kept: kept,
        Refused: refused,
        Notes: notes = [],
      } = answer as RestoreJson
      for (const name of made) console.write(`${name}\n`)
      for (const name of kept) console.writeError(`${name}: exists already and stays as it is\n`)
      for (const text of [...notes, ...refused]) console.writeError(`${text}\n`)
      if (refused.length > 0) return 1
    }
    return 0
  },
}

/** `service resume` */
export const resume: Command = {
  usage: '[OPTIONS] SERVICE [SERVICE...]',
  short: 'Start restored services that are waiting for their volumes',
  minimum: 1,
  flags: [
    {
      name: 'detach',
      short: 'd',
      kind: 'boolean',
      help: 'Exit immediately instead of waiting for the service to converge',
    },
    {
      name: 'node',
      kind: 'list',
      help: 'Node that has the data, if not the one in the backup ([SLOT=]NODE)',
    },
    TIMEOUT_FLAG,
  ],
  async run(context, given) {
    const body = chosenNodes(given.list('node'))
    const starting: string[] = []
    let exitCode = await forEach(context, given.positionals, async (reference) => {
      const {
        ID: id,
        Spec: { Mode: mode },
      } = await new SwarmApi(context.client).service(reference)
      await context.client.call('POST', `/skein/services/${id}/resume`, { body })
      // A restored job only runs when it is updated.
      if ((mode?.ReplicatedJob ?? mode?.GlobalJob) === undefined) starting.push(id)
      return reference
    })
    if (given.flag('detach')) return exitCode
    for (const id of starting)
      exitCode = Math.max(exitCode, await waitForService(context, id, given))
    return exitCode
  },
}

/** The request body for the values of `--node`. */
function chosenNodes(values: readonly string[]): object {
  const nodes = new Map<string, string>()
  for (const value of values) {
    const [, slot = '', node] = /^(?:([1-9]\d*)=)?([^=]+)$/.exec(value) ?? []
    if (node === undefined) throw new CommandError(`--node "${value}": expected NODE or SLOT=NODE`)
    if (nodes.has(slot)) throw new CommandError(`--node "${value}": a slot can have only one node`)
    nodes.set(slot, node)
  }
  const { '': Node, ...Slots } = Object.fromEntries(nodes)
  return { Node, Slots }
}
