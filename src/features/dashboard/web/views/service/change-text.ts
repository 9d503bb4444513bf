/** Describes a changed field of a service's spec. */
import type { FieldChange } from '../../../../../api/dry-run/spec-changes.ts'
import { shellWord } from '../../../../../base/wording.ts'
import { formatGoDuration } from '../../../../../formats/quantity.ts'
import { memoryText } from '../../../../../formats/size-text.ts'

export interface ChangeText {
  readonly name: string
  readonly kind: 'added' | 'changed' | 'removed'
  /** Empty if the field was not set. */
  readonly before: string
  readonly after: string
}

const NAMES: readonly (readonly [RegExp, string])[] = [
  [/^TaskTemplate\.ContainerSpec\.Env\./, 'Environment variable '],
  [/^TaskTemplate\.ContainerSpec\.Env$/, 'Order of environment variables'],
  [/^TaskTemplate\.ContainerSpec\.Labels\./, 'Container label '],
  [/^TaskTemplate\.ForceUpdate$/, 'Restart count'],
  [/^TaskTemplate\.(?:ContainerSpec\.)?/, ''],
  [/^Labels\./, 'Label '],
  [/^Mode\.Replicated\./, ''],
  [/^EndpointSpec\./, ''],
  [/^RegistryAuth$/, 'Registry credentials'],
]

/** Fields in nanoseconds. */
const DURATION = /\.(?:Delay|Monitor|Window|Interval|Timeout|Start(?:Period|Interval)|\w+Period)$/

export function changeText({ Field, Before, After }: FieldChange): ChangeText {
  const [pattern, replacement] = NAMES.find(([prefix]) => prefix.test(Field)) ?? ['', '']
  const kind = Before === undefined ? 'added' : After === undefined ? 'removed' : 'changed'
  return {
    name: Field.replace(pattern, replacement),
    kind,
    before: valueText(Field, Before),
    after: valueText(Field, After),
  }
}

function valueText(field: string, value: unknown): string {
  if (value === undefined) return ''
  if (typeof value === 'number') return numberText(field, value)
  if (Array.isArray(value)) return value.map((item) => shellWord(String(item))).join(' ')
  if (typeof value !== 'string' || value === '') return JSON.stringify(value)
  return field.endsWith('ContainerSpec.Image')
    ? value.replace(/(@sha256:\w{12})\w+$/, '$1…')
    : value
}

function numberText(field: string, value: number): string {
  if (field.endsWith('Bytes')) return memoryText(value)
  if (field.endsWith('.NanoCPUs')) return `${value / 1e9} CPU`
  return DURATION.test(field) ? formatGoDuration(value) : String(value)
}
