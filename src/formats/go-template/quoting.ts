/** Quotes and unquotes strings as Go does. Source: Go, package `strconv`. */
import { TemplateError, toByteString, fromByteString } from './value.ts'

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

/** Returns the value of a quoted constant. @throws TemplateError */
export function unquote(quoted: string): string {
  const inner = quoted.slice(1, -1)
  if (quoted.startsWith('`')) return inner.replaceAll('\r', '')
  return inner.replaceAll(ESCAPE, (_, ...groups: readonly (string | undefined)[]) => {
    const [byte, short, long, octal, letter = ''] = groups
    if (byte !== undefined) return String.fromCodePoint(Number.parseInt(byte, 16))
    if (octal !== undefined) return String.fromCodePoint(Number.parseInt(octal, 8))
    const codePoint = short ?? long
    if (codePoint !== undefined) return encodeCodePoint(Number.parseInt(codePoint, 16))
    const unescaped = Object.hasOwn(ESCAPES, letter) ? ESCAPES[letter] : undefined
    if (unescaped === undefined) throw new TemplateError('unknown escape in a string')
    return unescaped
  })
}

/** Encodes a code point as bytes. An invalid one becomes the replacement character. */
export function encodeCodePoint(codePoint: number): string {
  const isValid =
    codePoint >= 0 && codePoint <= 0x10_ff_ff && (codePoint < 0xd8_00 || codePoint > 0xdf_ff)
  return toByteString(String.fromCodePoint(isValid ? codePoint : 0xff_fd))
}

/** Formats `bytes` as a Go constant, enclosed in `delimiter`. */
export function quote(bytes: string, delimiter = '"'): string {
  const escaped = Array.from(fromByteString(bytes), (character) => {
    if (character === delimiter || character === '\\') return `\\${character}`
    const name = Object.entries(ESCAPES).find(([, unescaped]) => unescaped === character)?.[0]
    if (name !== undefined && !`'"`.includes(character)) return `\\${name}`
    if (!/[\p{C}\p{Z}]/u.test(character) || character === ' ') return character
    const codePoint = character.codePointAt(0) ?? 0
    if (codePoint < 0x80) return `\\x${hex(codePoint, 2)}`
    return codePoint > 0xff_ff ? `\\U${hex(codePoint, 8)}` : `\\u${hex(codePoint, 4)}`
  })
  return delimiter + toByteString(escaped.join('')) + delimiter
}

function hex(value: number, digits: number): string {
  return value.toString(16).padStart(digits, '0')
}
