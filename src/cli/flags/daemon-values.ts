/** Parsers for the values of `skein daemon` flags. They ignore case. */
import { parseSwitch } from '../../formats/quantity.ts'
import { invalidFlag } from '../parser/command.ts'

export const PORT_MAX = 65_535

export function parseBoolean(name: string, text = 'off'): boolean {
  const isOn = parseSwitch(text)
  if (isOn !== undefined) return isOn
  throw invalidFlag(name, text, 'must be one of on, off, true, false, yes, no')
}

/** Whether the value of an address flag turns its port off. */
export function isOff(text: string | undefined): boolean {
  return text !== undefined && (parseSwitch(text) === false || /^none$/i.test(text))
}

export function oneOf<T extends string>(name: string, text: string, choices: readonly T[]): T {
  const found = choices.find((item) => item === text.toLowerCase())
  if (found !== undefined) return found
  throw invalidFlag(name, text, `must be one of ${choices.join(', ')}`)
}
