/** Texts between quotes, as Go writes them. Source: Go, package `strconv`. */
import { TemplateFault, bytesOf, textOf } from './value.ts'

const ESCAPES: Readonly<Record<string, string>> = {
  a: '\x07',
  b: '\b',
  f: '\f',
  n: '\n',
  r: '\r',
  t: '\t',
  v: '\v',
  '\\': '\\',
  "'": "'",
  '"': '"',
}

const ESCAPE = /\\(?:x([\da-fA-F]{2})|u([\da-fA-F]{4})|U([\da-fA-F]{8})|([0-3][0-7]{2})|(.?))/g

/** What stands between the quotes of a constant. @throws TemplateFault */
export function unquote(quoted: string): string {
  const inner = quoted.slice(1, -1)
  if (quoted.startsWith('`')) return inner.replaceAll('\r', '')
  return inner.replaceAll(ESCAPE, (_, ...groups: readonly (string | undefined)[]) => {
    const [byte, short, long, octal, letter = ''] = groups
    if (byte !== undefined) return String.fromCodePoint(Number.parseInt(byte, 16))
    if (octal !== undefined) return String.fromCodePoint(Number.parseInt(octal, 8))
    const point = short ?? long
    if (point !== undefined) return characterOf(Number.parseInt(point, 16))
    const meant = Object.hasOwn(ESCAPES, letter) ? ESCAPES[letter] : undefined
    if (meant === undefined) throw new TemplateFault('unknown escape in a string')
    return meant
  })
}

/** The bytes of a character; of what is none, those of the replacement character. */
export function characterOf(point: number): string {
  const isOne = point >= 0 && point <= 0x10_ff_ff && (point < 0xd8_00 || point > 0xdf_ff)
  return bytesOf(String.fromCodePoint(isOne ? point : 0xff_fd))
}

/** `bytes` as a constant of Go between `mark`s. */
export function quote(bytes: string, mark = '"'): string {
  const escaped = Array.from(textOf(bytes), (character) => {
    if (character === mark || character === '\\') return `\\${character}`
    const name = Object.entries(ESCAPES).find(([, meant]) => meant === character)?.[0]
    if (name !== undefined && !`'"`.includes(character)) return `\\${name}`
    if (!/[\p{C}\p{Z}]/u.test(character) || character === ' ') return character
    const point = character.codePointAt(0) ?? 0
    if (point < 0x80) return `\\x${hex(point, 2)}`
    return point > 0xff_ff ? `\\U${hex(point, 8)}` : `\\u${hex(point, 4)}`
  })
  return mark + bytesOf(escaped.join('')) + mark
}

function hex(value: number, digits: number): string {
  return value.toString(16).padStart(digits, '0')
}
