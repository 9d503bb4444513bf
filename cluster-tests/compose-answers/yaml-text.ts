/**
 * Writes data as YAML in random styles. The text need not mean exactly that data, or even be valid,
 * because Compose decides what it means.
 */
import type { Dice } from './dice.ts'

/** A value that is written as it is, such as `0440` or `*alias`, or a tag or anchor and its value. */
export class Raw {
  readonly text: string
  readonly value: unknown

  constructor(text: string, value?: unknown) {
    this.text = text
    this.value = value
  }
}

const PLAIN = /^(?!.*(?:: | #|\n))[\w$/.~](?:.*[^\s:])?$/s

export function yamlText(dice: Dice, documents: readonly object[]): string {
  const { chance, word } = dice
  const start = word('¦¦¦---\n¦# A project\n\n', '%YAML 1.1\n---\n¦\uFEFF¦--- # one\n')
  const end = word('\n¦\n¦¦\n\n# The end\n', '\n...\n¦\n---\n¦\n\n\n¦\n\t\n¦\n  ')
  const texts = documents.map((data) => block(dice, data, 0).replace(/^\s/, ''))
  const text = start + texts.join(word('\n---\n', '\n...\n---\n')) + end
  return chance(4) ? text.replaceAll('\n', '\r\n') : text
}

/** Returns what follows a colon or a dash. Nested lines start at `column`. */
function block(dice: Dice, value: unknown, column: number): string {
  const { chance, pick, word } = dice
  if (value instanceof Raw) {
    return ` ${value.text}${value.value === undefined ? '' : block(dice, value.value, column)}`
  }
  const margin = ' '.repeat(column)
  if (
    typeof value === 'string' &&
    chance(/[ ${]/.test(value) && !value.includes('MISSING:-') ? 12 : 0.5)
  ) {
    const lines = value.replaceAll(/\n| (?=-)/g, `\n${margin}`)
    return ` ${word('|¦|-¦>¦>-', '|+¦>+¦| # text¦|-# text')}\n${margin}${lines}`
  }
  const entries = typeof value === 'object' && value !== null ? Object.entries(value) : []
  if (entries.length === 0 || chance(column > 4 ? 20 : 1)) {
    const text = flow(dice, value, column, false)
    const comment = /["'\]}]$/.test(text) ? word(' # note¦# note') : word(' # note¦  ', '\t# note')
    return (chance(0.1) ? '\t' : ' ') + text + (chance(8) ? comment : '')
  }
  const dash = `${margin.slice(pick([0, 0, 2]))}-`
  const lines = entries.map(([key, item]) => {
    const gap = chance(3)
      ? pick(['\n', '\n  ', '\n# note', word('\n      # note', '\n\t# note¦\n\t')])
      : ''
    if (Array.isArray(value)) return `${gap}\n${dash}${block(dice, item, dash.length + 1)}`
    const name = key !== '<<' && chance(3) ? word(`"${key}"¦'${key}'¦${key} `) : key
    return `${gap}\n${margin}${name}:${block(dice, item, column + pick([2, 2, 2, 4]))}`
  })
  return lines.join('')
}

function lineBreak({ chance, pick }: Dice, column: number): string {
  return `\n${' '.repeat(Math.max(0, column - pick([0, 0, 2, 2, 4, 99])))}${chance(0.5) ? '\t' : ''}`
}

function scalar(dice: Dice, value: string, column: number, isNested: boolean): string {
  const { chance } = dice
  if (PLAIN.test(value) && !(isNested && /[,[\]{}]/.test(value)) && chance(60)) {
    return chance(5) ? value.replace(' ', `\n${' '.repeat(column)}`) : value
  }
  const quoted = chance(50) ? JSON.stringify(value) : `'${value.replaceAll("'", "''")}'`
  if (chance(90)) return quoted
  return quoted.replace(chance(70) ? ' ' : /(?<= .*)(?=.$)/, lineBreak(dice, column))
}

function flow(dice: Dice, value: unknown, column: number, isNested = true): string {
  const { chance, pick, word } = dice
  if (value instanceof Raw) {
    if (value.text.includes('${')) return flow(dice, value.text, column)
    return value.text + (value.value === undefined ? '' : ` ${flow(dice, value.value, column)}`)
  }
  if (typeof value === 'string') return scalar(dice, value, column, isNested)
  if (value === null) return word('¦null¦~')
  if (typeof value !== 'object') return JSON.stringify(value)
  const items = Object.entries(value).map(([key, item]) => {
    const name = Array.isArray(value) ? '' : word(`${key}: `, `"${key}":¦${key} : `)
    return name + flow(dice, item, column)
  })
  const space = chance(30) ? word('¦¦ # note') + lineBreak(dice, column) : word('¦ ')
  const comma = items.length > 0 && chance(10) ? ',' : ''
  const inner = space + items.join(`,${space}`) + comma + pick([space, '', lineBreak(dice, column)])
  return Array.isArray(value) ? `[${inner}]` : `{${inner}}`
}
