/** `skein image pull | push` */
import { printableData } from '../../../base/printable.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { registryAuthHeader } from '../../client/docker-credentials.ts'
import { Canvas, progressBar } from '../../output/canvas.ts'
import { CommandError, QUIET_FLAG } from '../../parser/command.ts'
import type { Command, CommandContext, Console } from '../../parser/command.ts'
import { sizeText } from '../../output/human.ts'
import type { Query } from '../../../client/connection.ts'

export const pull: Command = {
  usage: '[OPTIONS] NAME[:TAG|@DIGEST]',
  short: 'Download an image from a registry',
  minimum: 1,
  maximum: 1,
  flags: [
    {
      name: 'platform',
      kind: 'string',
      help: 'Pull the image for this platform, such as linux/arm64',
    },
    { ...QUIET_FLAG, help: 'Suppress verbose output' },
  ],
  async run(context, args) {
    const reference = referenceWithDefaultTag(context, args)
    const query = { fromImage: reference, platform: args.text('platform') }
    await transfer(context, {
      path: '/images/create',
      query,
      reference,
      quiet: args.flag('quiet'),
    })
    context.console.write(`${reference}\n`)
    return 0
  },
}

export const push: Command = {
  usage: '[OPTIONS] NAME[:TAG]',
  short: 'Upload an image to a registry',
  minimum: 1,
  maximum: 1,
  flags: [{ ...QUIET_FLAG, help: 'Suppress verbose output' }],
  async run(context, args) {
    const reference = referenceWithDefaultTag(context, args)
    const path = `/images/${encodeURIComponent(reference)}/push`
    await transfer(context, { path, query: {}, reference, quiet: args.flag('quiet') })
    if (args.flag('quiet')) context.console.write(`${reference}\n`)
    return 0
  },
}

/**
 * Returns the image reference from the command line. If it has no tag, appends `latest` and prints
 * a notice.
 */
function referenceWithDefaultTag({ console }: CommandContext, args: Arguments): string {
  const [name = ''] = args.positionals
  if (/[:@][^/]*$/.test(name)) return name
  if (!args.flag('quiet')) console.write('Using default tag: latest\n')
  return `${name}:latest`
}

interface TransferOptions {
  readonly path: string
  readonly query: Query
  readonly reference: string
  readonly quiet: boolean
}

/** A progress message from the daemon, in Docker's format. */
interface ProgressJson {
  readonly status?: string
  readonly id?: string
  readonly progressDetail?: { readonly current?: number; readonly total?: number }
  readonly error?: string
}

/** Asks the daemon to pull or push an image and shows the progress. */
export async function transfer(
  { client, console, environment }: CommandContext,
  { path, query, reference, quiet }: TransferOptions,
): Promise<void> {
  const headers = registryAuthHeader(reference, environment)
  const screen = new TransferScreen(console)
  for await (const line of client.follow(path, { query, headers })) {
    const message = printableData(line as ProgressJson)
    if (message.error !== undefined) throw new CommandError(message.error)
    if (!quiet && message.status !== undefined) screen.show(message)
  }
}

/**
 * Shows one line per layer, redrawn in place on a terminal. Without a terminal it prints each
 * status change but no byte counts.
 */
export class TransferScreen {
  readonly #console: Console
  readonly #canvas: Canvas
  readonly #layers = new Map<string, string>()

  constructor(console: Console) {
    this.#console = console
    this.#canvas = new Canvas(console)
  }

  show({ status = '', id, progressDetail }: ProgressJson): void {
    if (id === undefined || progressDetail === undefined) {
      this.#canvas.release()
      this.#layers.clear()
      this.#console.write(id === undefined ? `${status}\n` : `${id}: ${status}\n`)
      return
    }
    const { current, total } = progressDetail
    const hasByteCount = current !== undefined && total !== undefined
    if (!this.#console.isTerminal) {
      if (!hasByteCount) this.#console.write(`${id}: ${status}\n`)
      return
    }
    const size = hasByteCount
      ? ` ${progressBar(current / total)} ${sizeText(current)}/${sizeText(total)}`
      : ''
    this.#layers.set(id, `${id}: ${status}${size}`)
    this.#canvas.draw([...this.#layers.values()])
  }
}
