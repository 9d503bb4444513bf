/**
 * Finds a piece of code whatever the names in it are: a mistake that is planted at a place goes on
 * finding it when something there is renamed, or laid out anew.
 */

/** A piece of code in a source text. */
interface CodePlace {
  readonly start: number
  readonly end: number
  /** What the names that were looked for are called there. */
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

/** The names in a piece of code, in their order. */
export function namesIn(code: string): readonly string[] {
  return tokensOf(code).flatMap(({ text }) => (isName(text) ? [text] : []))
}

/** `code` with each name as `rename` has it. */
export function renamed(code: string, rename: (name: string) => string): string {
  let result = ''
  let end = 0
  for (const { text, start } of tokensOf(code)) {
    result += code.slice(end, start) + (isName(text) ? rename(text) : text)
    end = start + text.length
  }
  return result + code.slice(end)
}

/**
 * The places in `source` that read like `code`, those first where the fewest names differ. A name
 * stands for the same name everywhere in `code`, and no two for one.
 */
export function placesOf(code: string, source: string): readonly CodePlace[] {
  const wanted = tokensOf(code)
  const present = tokensOf(source)
  const places: CodePlace[] = []
  for (let from = 0; from + wanted.length <= present.length; from += 1) {
    const names = namesAt(wanted, present, from)
    const [first, last] = [present[from], present[from + wanted.length - 1]]
    if (names === undefined || first === undefined || last === undefined) continue
    places.push({ start: first.start, end: last.start + last.text.length, names })
  }
  return places.toSorted((a, b) => differences(a) - differences(b))
}

/** How many names are not called there what they are called in the code that was looked for. */
export function differences({ names }: CodePlace): number {
  return [...names].filter(([wanted, present]) => wanted !== present).length
}

function namesAt(
  wanted: readonly Token[],
  present: readonly Token[],
  from: number,
): ReadonlyMap<string, string> | undefined {
  const names = new Map<string, string>()
  for (const [position, { text }] of wanted.entries()) {
    const found = present[from + position]?.text ?? ''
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

function tokensOf(code: string): readonly Token[] {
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
