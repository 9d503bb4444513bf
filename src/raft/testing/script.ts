/**
 * Parses data-driven scripts, which consist of commands, `----` and the expected output.
 *
 *   # a comment
 *   command key key=value key=(a, b)
 *   input
 *   ----
 *   output, to the first blank line
 *
 * A directive that ends in a backslash continues on the next line. Output that starts with a second
 * `----` may contain blank lines, and ends with two `----` lines. Source: the grammar of
 * cockroachdb/datadriven.
 */
import { assert, at } from '../base/assert.ts'

/** An expected failure of a command. Its message becomes part of the output. */
export class CommandError extends Error {}

/** One command and its expected output. */
export interface ScriptCase {
  /** Line number of the directive, starting at 1. */
  readonly line: number
  readonly command: string
  /**
   * Arguments in order of appearance. A bare `key` has no values, and `key=` has one empty value.
   */
  readonly args: readonly ScriptArgument[]
  readonly input: string
  /** The expected output. Every line ends in a newline. */
  readonly expected: string
}

interface ScriptArgument {
  readonly key: string
  readonly values: readonly string[]
}

const SEPARATOR = '----'

/** Parses a script into its cases, in order. */
export function parseScript(text: string): ScriptCase[] {
  const lines = new LineReader(text)
  const cases: ScriptCase[] = []
  for (;;) {
    const directive = nextDirective(lines)
    if (directive === undefined) return cases
    const { line, source } = directive
    const input = readInput(lines, line)
    const expected = readExpected(lines)
    cases.push({ line, ...parseDirective(source), input, expected })
  }
}

/** Parses a command and its arguments. */
export function parseDirective(source: string): Pick<ScriptCase, 'command' | 'args'> {
  const [command, ...rest] = splitWords(source)
  assert(command !== undefined, `no command in ${source}`)
  return { command, args: rest.map(parseArgument) }
}

/** Returns the values of an argument, or `undefined` if it is not given. */
export function argument(test: ScriptCase, key: string): readonly string[] | undefined {
  return test.args.find((arg) => arg.key === key)?.values
}

/** Returns the value of a single-valued argument. */
export function argumentValue(test: ScriptCase, key: string): string | undefined {
  const values = argument(test, key)
  return values === undefined ? undefined : at(values, 0)
}

class LineReader {
  readonly #lines: readonly string[]
  #position = 0

  constructor(text: string) {
    const lines = text.split('\n')
    if (lines.at(-1) === '') lines.pop()
    this.#lines = lines
  }

  /** Number of the last line read. */
  get number(): number {
    return this.#position
  }

  peek(): string | undefined {
    return this.#lines[this.#position]
  }

  next(): string | undefined {
    const line = this.peek()
    if (line !== undefined) this.#position += 1
    return line
  }
}

function nextDirective(lines: LineReader): { line: number; source: string } | undefined {
  for (;;) {
    let text = lines.next()?.trim()
    if (text === undefined) return undefined
    if (text === '' || text.startsWith('#')) continue
    const line = lines.number
    while (text.endsWith('\\')) {
      text = `${text.slice(0, -1).trim()} ${(lines.next() ?? '').trim()}`
    }
    return { line, source: text }
  }
}

function readInput(lines: LineReader, directive: number): string {
  const input: string[] = []
  for (;;) {
    const line = lines.next()
    assert(line !== undefined, `line ${directive}: no ${SEPARATOR} after the directive`)
    if (line === SEPARATOR) return input.join('\n').trim()
    input.push(line)
  }
}

function readExpected(lines: LineReader): string {
  if (lines.peek() === SEPARATOR) {
    lines.next()
    return readFencedExpected(lines)
  }
  const output: string[] = []
  for (;;) {
    const line = lines.next()
    if (line === undefined || line.trim() === '') break
    output.push(line)
  }
  return output.map((line) => `${line}\n`).join('')
}

function readFencedExpected(lines: LineReader): string {
  let output = ''
  for (;;) {
    const line = lines.next()
    assert(line !== undefined, `line ${lines.number}: unterminated output`)
    if (line === SEPARATOR && lines.peek() === SEPARATOR) {
      lines.next()
      const after = lines.next()
      assert(
        after === undefined || after.trim() === '',
        'the output must be followed by a blank line',
      )
      return output
    }
    output += `${line}\n`
  }
}

/** Splits at whitespace outside parentheses. */
function splitWords(source: string): string[] {
  const words: string[] = []
  let word = ''
  let depth = 0
  for (const char of source) {
    if (char === '(') depth += 1
    if (char === ')') depth -= 1
    if (depth === 0 && /\s/.test(char)) {
      if (word !== '') words.push(word)
      word = ''
    } else {
      word += char
    }
  }
  if (word !== '') words.push(word)
  return words
}

function parseArgument(word: string): ScriptArgument {
  const equals = word.indexOf('=')
  if (equals < 0) return { key: word, values: [] }
  const key = word.slice(0, equals)
  const value = word.slice(equals + 1)
  if (!value.startsWith('(') || !value.endsWith(')')) return { key, values: [value] }
  return { key, values: splitList(value.slice(1, -1)) }
}

/** Splits at commas outside inner parentheses. */
function splitList(source: string): string[] {
  if (source.trim() === '') return []
  const values: string[] = []
  let value = ''
  let depth = 0
  for (const char of source) {
    if (char === '(') depth += 1
    if (char === ')') depth -= 1
    if (char === ',' && depth === 0) {
      values.push(value.trim())
      value = ''
    } else {
      value += char
    }
  }
  return [...values, value.trim()]
}
