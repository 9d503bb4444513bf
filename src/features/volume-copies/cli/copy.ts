/** `skein volume copy` */
import type { CopyLineJson, CopyProgressJson, CopySummaryJson } from '../api-types.ts'
import { ApiError, ConnectionError } from '../../../client/connection.ts'
import { sizeText } from '../../../cli/output/human.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, type Command, type CommandContext } from '../../../cli/parser/command.ts'
import { Screen } from '../../../cli/progress-screen.ts'
import { hasErrno } from '../../../base/errors.ts'

const CONFLICT = 409
const RESUME_HINT = 'run the command again to resume the copy'

const PHASE_TEXT: Readonly<Record<CopyProgressJson['Phase'], string>> = {
  snapshot: 'reading the volume',
  transfer: 'sending changes',
  install: 'writing the copy',
}

export const copy: Command = {
  usage: '[OPTIONS] VOLUME',
  short: 'Copy a volume to another node, sending only what has changed',
  minimum: 1,
  maximum: 1,
  flags: [
    { name: 'from', kind: 'string', value: 'node', help: 'Node that has the volume (required)' },
    {
      name: 'keep',
      kind: 'boolean',
      help: 'If the destination has other data in this volume, keep it under a new name',
    },
    {
      name: 'overwrite',
      kind: 'boolean',
      help: 'If the destination has other data in this volume, replace it',
    },
    { name: 'quiet', short: 'q', kind: 'boolean', help: 'Suppress progress output' },
    { name: 'to', kind: 'string', value: 'node', help: 'Node that gets the copy (required)' },
  ],
  async run(context, args) {
    const [name = ''] = args.positionals
    const [from, to] = [requiredNode(args, 'from'), requiredNode(args, 'to')]
    const query = { from, to, existing: existingChoice(args) }
    const lines = context.client.lines('POST /skein/volumes/{name}/copy', {
      parameters: { name },
      query,
    })
    const summary = await showProgress(context, lines, args.flag('quiet'))
    const { SizeBytes, SentBytes, PausedMs, KeptAs, Warnings } = summary
    const { console } = context
    for (const warning of Warnings) console.writeError(`warning: ${warning}\n`)
    if (KeptAs !== undefined) console.write(`Kept the previous volume on ${to} as ${KeptAs}\n`)
    const pause = PausedMs === 0 ? 'no containers paused' : `containers paused for ${PausedMs} ms`
    const figures = `size ${sizeText(SizeBytes)}, sent ${sizeText(SentBytes)}, ${pause}`
    console.write(`Copied ${name} from ${from} to ${to}: ${figures}\n`)
    return 0
  },
}

function requiredNode(args: Arguments, flag: string): string {
  const node = args.text(flag)?.trim() ?? ''
  if (node !== '') return node
  throw new CommandError(`--${flag} is required: skein volume copy VOLUME --from NODE --to NODE`)
}

function existingChoice(args: Arguments): 'refuse' | 'keep' | 'replace' {
  if (!args.flag('keep')) return args.flag('overwrite') ? 'replace' : 'refuse'
  if (args.flag('overwrite')) throw new CommandError('--keep and --overwrite cannot be combined')
  return 'keep'
}

async function showProgress(
  context: CommandContext,
  lines: AsyncIterable<CopyLineJson>,
  isQuiet: boolean,
): Promise<CopySummaryJson> {
  const screen = new Screen(context.console, isQuiet)
  let hasBegun = false
  try {
    for await (const { Progress, Interrupted, Summary, error } of lines) {
      if (error !== undefined) throw new CommandError(error)
      if (Summary !== undefined) return Summary
      hasBegun = true
      const text = Progress ? progressText(Progress) : `waiting to resume: ${Interrupted}`
      screen.showFetches([text], context.now())
    }
  } catch (error) {
    if (error instanceof ApiError && error.status === CONFLICT)
      throw new CommandError(
        `${error.message}; use --overwrite to replace it or --keep to rename it`,
      )
    if (!hasBegun || !(error instanceof ConnectionError || isConnectionReset(error))) throw error
  } finally {
    screen.showFetches([], context.now())
    screen.finish()
  }
  throw new CommandError(`the connection to the daemon was lost; ${RESUME_HINT}`)
}

function isConnectionReset(error: unknown): boolean {
  return hasErrno(error, 'ECONNRESET')
}

function progressText({ Phase, DoneBytes, TotalBytes }: CopyProgressJson): string {
  const total = TotalBytes === 0 ? '' : ` of ${sizeText(TotalBytes)}`
  return `${PHASE_TEXT[Phase]}: ${sizeText(DoneBytes)}${total}`
}
