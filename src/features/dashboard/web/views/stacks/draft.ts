/** What the user has entered in the deployment form, and the request that it becomes. */
import { POSTED_FILE, STACK_BYTES_MAX } from '../../../../../api/stacks/stack-json.ts'
import type { StackDefinitionJson, StackRequestJson } from '../../../../../api/stacks/stack-json.ts'
import { decodeSource } from '../../../../../compose/decode-source.ts'
import { withDotEnv } from '../../../../../compose/variable-files.ts'
import { commandLine } from '../../../actions.ts'

export interface Draft {
  readonly name: string
  readonly content: string
  /** The text of a `.env` file. */
  readonly variables: string
  readonly prune: boolean
  /** Whether the file has the meaning that it has in Compose. */
  readonly compose: boolean
  readonly origin?: Origin
}

/** The definition of a running stack, from which a draft has started. */
export interface Origin {
  readonly content: string
  readonly omitted: StackDefinitionJson['Omitted']
  readonly isCompose: boolean
  /** The stack's version at that time. */
  readonly version: string
}

/** The first line of a definition. It disappears when the user replaces the whole text. */
export const EDITING_MARK = '# Keep this line to deploy only your edits.'

/** Returns the draft's origin, unless another file has replaced it. */
export function originOf({ content, origin }: Draft): Origin | undefined {
  return content.includes(EDITING_MARK) ? origin : undefined
}

export type TextField = 'content' | 'variables'

const VARIABLES_FILE = '.env'
/** Browsers drop the leading dot of a download, and Notepad appends `.txt`. */
const VARIABLES_FILE_NAME = /^\.env\.|(^|\.)env(\.txt)?$/i
const LIMIT_TEXT = `larger than ${STACK_BYTES_MAX / 1024} KiB`

/** Returns a file's field and its text. @throws if it is not a small text file */
export async function readFile(file: File): Promise<readonly [TextField, string]> {
  const tooLarge = new Error(
    `${file.name} is ${LIMIT_TEXT}. Use skein stack deploy for such files.`,
  )
  // UTF-16 takes up to twice as much space as the UTF-8 that is sent.
  if (file.size > 2 * STACK_BYTES_MAX + 2) throw tooLarge
  const buffer = await file.arrayBuffer().catch((cause: unknown) => {
    throw new Error(`${file.name} cannot be read. Choose a file, not a folder.`, { cause })
  })
  const bytes = new Uint8Array(buffer)
  const binary = new Error(`${file.name} is not a text file. Choose a Compose file in YAML.`)
  // In UTF-16 text, at most two zero bytes are adjacent.
  if (bytes.some((byte, at) => byte === 0 && bytes[at + 1] === 0 && bytes[at + 2] === 0))
    throw binary
  const text = decodeSource(bytes, file.name)
  if (text.includes('\0')) throw binary
  const field = VARIABLES_FILE_NAME.test(file.name) ? 'variables' : 'content'
  if (field === 'content' && text.trim() === '') throw new Error(`${file.name} is empty.`)
  if (isTooLarge(text)) throw tooLarge
  return [field, text]
}

function isTooLarge(text: string): boolean {
  return text.length > STACK_BYTES_MAX || new Blob([text]).size > STACK_BYTES_MAX
}

/** @throws if the draft is too large, or if a line of the variables is invalid */
export function requestOf(draft: Draft): {
  readonly body: StackRequestJson
  readonly notices: readonly string[]
} {
  if (isTooLarge(draft.content))
    throw new Error(`The stack file is ${LIMIT_TEXT}. Use skein stack deploy.`)
  const notices: string[] = []
  const dialect = draft.compose ? 'compose' : 'swarm'
  const file = { file: VARIABLES_FILE, text: draft.variables, dialect } as const
  const entries = Object.entries(withDotEnv(file, {}, (notice) => notices.push(notice)))
  const Variables = Object.fromEntries(entries.map(([name, value = '']) => [name, value]))
  const origin = originOf(draft)
  const rules = origin === undefined ? { Compose: draft.compose } : { Base: origin.content }
  return { body: { Content: draft.content, Variables, Prune: draft.prune, ...rules }, notices }
}

export function deployCommand(
  { name, prune, compose }: Draft,
  ...flags: readonly string[]
): string {
  const words = [...flags, ...(prune ? ['--prune'] : []), '-c', POSTED_FILE, name.trim() || 'NAME']
  return commandLine([...(compose ? [] : ['stack']), 'deploy', ...words])
}

export interface Location {
  readonly field: TextField
  /** Starts at 1. */
  readonly line: number
}

/** Splits a message such as `stack.yml:4: text` into its location and its text. */
export function locate(message: string): { readonly location?: Location; readonly text: string } {
  const [, file, line, text = ''] = /^\s*([^:]+):(\d+): (.*)$/s.exec(message) ?? []
  if (file !== POSTED_FILE && file !== VARIABLES_FILE) return { text: message }
  return {
    location: { field: file === POSTED_FILE ? 'content' : 'variables', line: Number(line) },
    text,
  }
}

/** Returns the offsets at which a line starts and ends. */
export function lineRange(text: string, line: number): readonly [start: number, end: number] {
  const lines = text.split('\n').slice(0, line)
  const end = lines.join('\n').length
  return [end - (lines.at(-1)?.length ?? 0), end]
}
