/** Parsers for the values of `skein daemon` flags. */
import { invalidFlag } from '../parser/command.ts'

export const PORT_MAX = 65_535

export function isOn(name: string, text: string | undefined, fallback = 'on'): boolean {
  return oneOf(name, text ?? fallback, ['on', 'off'] as const) === 'on'
}

export function parseBoolean(name: string, text = 'false'): boolean {
  return /^(1|t|true)$/i.test(text) || oneOf(name, text.toLowerCase(), ['true', 'false']) === 'true'
}

export function oneOf<T extends string>(name: string, text: string, choices: readonly T[]): T {
  const found = choices.find((item) => item === text)
  if (found !== undefined) return found
  throw invalidFlag(name, text, `must be one of ${choices.join(', ')}`)
}
