/**
 * Finds a code fragment by its structure, ignoring identifier names and formatting, so that a
 * mutant still applies after the code is renamed or reformatted.
 */

/** A match of a code fragment in a source file. */
interface CodeMatch {
  readonly start: number
  readonly end: number
  /** Maps each identifier in the fragment to its name in the source. */
  readonly names: ReadonlyMap<string, string>
}

interface Token {
  readonly text: string
  readonly start: number
}

const COMMENT = /\/\*[^]*?\*\/|\/\/.*/y
const TOKEN = /\s+|'(?:\\.|[^'\\\n])*'|#?[\p{L}_$][\w$]*|\d[\w.]*|[^]/uy
const NAME = /^#?[\p{L}_$]/u
const KEYWORDS: ReadonlySet<string> = new Set(
  (
    'as async await break case catch class const continue default delete do else export extends ' +
    'false finally for from function get if import in instanceof interface let never new null of ' +
    'private protected readonly return satisfies set static super switch this throw true try type ' +
    'typeof undefined void while yield'
  ).split(' '),
)

/** Returns the identifiers in `code`, in order. */
export function identifiersIn(code: string): readonly string[] {
  return tokenize(code).flatMap(({ text }) => (isName(text) ? [text] : []))
}

/** Returns `code` with every identifier mapped through `rename`. */
export function renameIdentifiers(code: string, rename: (name: string) => string): string {
  let result = ''
  let end = 0
  for (const { text, start } of tokenize(code)) {
    result += code.slice(end, start) + (isName(text) ? rename(text) : text)
    end = start + text.length
  }
  return result + code.slice(end)
}

/**
 * Returns the matches of `code` in `source`, those with the fewest renamed identifiers first. The
 * identifiers must map one to one.
 */
export function findMatches(code: string, source: string): readonly CodeMatch[] {
  const expected = tokenize(code)
  const actual = tokenize(source)
  const matches: CodeMatch[] = []
  for (let from = 0; from + expected.length <= actual.length; from += 1) {
    const names = matchIdentifiersAt(expected, actual, from)
    const [first, last] = [actual[from], actual[from + expected.length - 1]]
    if (names === undefined || first === undefined || last === undefined) continue
    matches.push({ start: first.start, end: last.start + last.text.length, names })
  }
  return matches.toSorted((a, b) => countRenamedIdentifiers(a) - countRenamedIdentifiers(b))
}

/** Counts the identifiers whose name in the source differs from that in the fragment. */
export function countRenamedIdentifiers({ names }: CodeMatch): number {
  return [...names].filter(([expected, actual]) => expected !== actual).length
}

function matchIdentifiersAt(
  expected: readonly Token[],
  actual: readonly Token[],
  from: number,
): ReadonlyMap<string, string> | undefined {
  const names = new Map<string, string>()
  for (const [position, { text }] of expected.entries()) {
    const found = actual[from + position]?.text ?? ''
    if (!isName(text) || !isName(found)) {
      if (text !== found) return undefined
    } else if ((names.get(text) ?? found) !== found) return undefined
    else names.set(text, found)
  }
  return new Set(names.values()).size === names.size ? names : undefined
}

function isName(text: string): boolean {
  return NAME.test(text) && !KEYWORDS.has(text)
}

function tokenize(code: string): readonly Token[] {
  const tokens: Token[] = []
  for (let start = 0; start < code.length;) {
    COMMENT.lastIndex = start
    TOKEN.lastIndex = start
    const comment = COMMENT.exec(code)?.[0]
    const text = comment ?? TOKEN.exec(code)?.[0] ?? ''
    if (comment === undefined && text.trim() !== '') tokens.push({ text, start })
    start += text.length
  }
  return tokens
}
