/** Finds the `skein` commands in messages, Markdown pages and scripts. */
import { parse, type AnyNode } from 'acorn'
import { transformSync } from 'esbuild'
import type { Extent } from './parse-command.ts'

export interface Mention {
  /** The text after `skein`, in which {@link UNKNOWN} replaces each computed part. */
  readonly line: string
  readonly extent: Extent
}

/** Stands for `${…}` in a message, and for omitted words in a page. */
export const UNKNOWN = '…'

/** The program's name is neither part of a path, other than `./skein`, nor the value of a flag. */
const START = /(?<![\w./:=@…-]|(?<![\w-])--?\w[\w-]* )|(?<=(?<![\w.])\.\/)/
const PROGRAM = new RegExp(`(?:${START.source})skein +(?=[a-z][a-z-]*(?![\\w/-])|[…-])`, 'g')
/** Quotes, substitutions and placeholders, in which the shell's operators end nothing. */
const ENCLOSED = /'[^']*'|"[^"]*"|\$\((?:[^()]|\([^()]*\))*\)|<[\w-]+>|\[[^\]\n]*\]|\{\{.*?\}\}/
/** Anything but a comment, an operator or the gap between two columns. `a|b` lists choices. */
const PLAIN = /\S\|(?=\S)|(?!\d>| #| {3})[^'"`|;&<>()\n\0]/
const ARGUMENTS = new RegExp(`^(?:${ENCLOSED.source}|${PLAIN.source})*`)
/** The punctuation or word at which a sentence continues after a command without quotes. */
const SENTENCE = /(?<![ ./])[,.:](?:\s|$)| (?:and|or|then|to|on|here|again|later|first)\b(?![-=])/
/** The prefix of a command that is typed into a shell. */
const SHELL_START =
  /(?:^|[|;&!($]|\b(?:sudo|until|if|then|do|exec|time|ssh \S+|run:)|\w=\S*)\s*(?:\.\/)?$/
const CLOSING_QUOTE: Readonly<Record<string, RegExp>> = {
  '`': /`|$/,
  "'": /'(?![\w{])|$/,
  '"': /"(?![\w{])|$/,
}

/** Returns the commands in prose, whether or not they are in quotes. */
export function mentionsInMessage(text: string): Mention[] {
  return Array.from(text.matchAll(PROGRAM), ({ index, 0: program }) => {
    const [before, after] = [text.slice(0, index), text.slice(index + program.length)]
    const quote = CLOSING_QUOTE[before.at(-1) ?? '']
    const line = argumentsOf(after.split(quote ?? SENTENCE, 1).join(''))
    // A colon or a line of its own presents a command that is ready to be typed.
    if (/: *$|\n +$/.test(before)) return { line, extent: 'whole' }
    const mayBeProse = quote === undefined && / .* [a-z]+(?: |$)/.test(line)
    return { line, extent: mayBeProse ? 'unknown' : 'start' }
  })
}

/** Returns the commands in a shell script or a configuration file, including its comments. */
export function mentionsInScript(script: string): Mention[] {
  if (!script.includes('skein ')) return []
  const lines = script.replaceAll(/\s*\\\n\s*/g, ' ').split('\n')
  return lines.flatMap((line) => {
    const commands = [...line.matchAll(PROGRAM)]
      .filter(({ index }) => SHELL_START.test(line.slice(0, index)))
      .map(({ index, 0: program }) => line.slice(index + program.length))
    if (commands.length === 0) return mentionsInMessage(line)
    return commands.map((command) => ({ line: argumentsOf(command), extent: 'whole' }))
  })
}

/** Returns the commands in the code blocks and code spans of a Markdown page. */
export function mentionsInPage(markdown: string): Mention[] {
  // The usage lines in the reference are a grammar, and are generated from the commands.
  const code = markdown
    .replaceAll(/^Usage: .*/gm, '')
    .matchAll(/^ *```(\w*).*?\n(.*?)^ *```|`([^`]+)`/gms)
  return [...code].flatMap(([, language = '', block = '', span]) => {
    if (span === undefined) {
      return /^(?:sh|bash|console|ya?ml)$/.test(language)
        ? mentionsInScript(block)
        : mentionsInMessage(block)
    }
    const line = span.replaceAll(/\s+/g, ' ').replaceAll('\\|', '|')
    return mentionsInScript(line).map((mention) => ({ ...mention, extent: 'start' }))
  })
}

/** Returns the commands in the strings, templates and JSX of a TypeScript module. */
export function mentionsInSource(source: string, loader: 'ts' | 'tsx' = 'ts'): Mention[] {
  const { code } = transformSync(source, { loader })
  const program = parse(code, { ecmaVersion: 'latest', sourceType: 'module' })
  return textsIn(program).flatMap((text) => mentionsInMessage(text))
}

function argumentsOf(text: string): string {
  return ARGUMENTS.exec(text)?.[0].trim() ?? ''
}

function textsIn(value: unknown): string[] {
  if (typeof value !== 'object' || value === null) return []
  const nested: string[] = []
  const text = 'type' in value ? textOf(value as AnyNode, nested) : undefined
  return text === undefined ? Object.values(value).flatMap(textsIn) : [text, ...nested]
}

/** Joins the parts of a string expression. Strings in its computed parts go into `nested`. */
function textOf(node: AnyNode, nested: string[]): string | undefined {
  const part = (child: AnyNode): string => {
    const text = textOf(child, nested)
    if (text === undefined) nested.push(...textsIn(child))
    return text ?? UNKNOWN
  }
  if (node.type === 'Literal') return typeof node.value === 'string' ? node.value : ''
  if (node.type === 'BinaryExpression' && node.operator === '+') {
    return part(node.left) + part(node.right)
  }
  if (node.type !== 'TemplateLiteral') return undefined
  const parts = node.expressions.map(part)
  return node.quasis.map(({ value }, index) => `${value.cooked}${parts[index] ?? ''}`).join('')
}
