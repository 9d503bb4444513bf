/** Merges the messages that many services have in common, as they do if they share an anchor. */
import { nameList } from './wording.ts'

/** Maps each name that a service has in messages to its name in the file. */
export type ServiceNames = ReadonlyMap<string, string>

const NAMES_MAX = 6

/** A name is a whole word, or is followed by a key or a slot. A path does not count. */
const WORDS = /((?<=^|[\s"'`(]|services\.)[\w.-]*[\w-](?![\w/-]))/

interface Message {
  readonly text: string
  /** The text without the names of services, line numbers and indexes. */
  readonly cause: string
  readonly services: readonly string[]
}

export function parseMessage(text: string, names: ServiceNames): Message {
  const services: string[] = []
  const parts = text.split(WORDS).map((word) => {
    const segments = word.replace(/^services\./, '').split('.')
    const end = segments.findLastIndex((_, last) =>
      names.has(segments.slice(0, last + 1).join('.')),
    )
    const service = end === -1 ? undefined : names.get(segments.slice(0, end + 1).join('.'))
    if (service === undefined) return word
    services.push(service)
    return ['\0', ...segments.slice(end + 1)].join('.')
  })
  const cause = parts.join('').replace(/^(\S+):\d+: (\S+)/, (_, file: string, path: string) => {
    return `${file} ${path.replaceAll(/\[\d+\]/g, '')}`
  })
  return { text, cause, services }
}

/** Keeps the first message for each cause, and adds the names of the other services to it. */
export function groupMessages(lines: Iterable<string>, names: ServiceNames): string[] {
  const messages = [...new Set(lines)].map((text) => parseMessage(text, names))
  return [...Map.groupBy(messages, ({ cause }) => cause).values()].flatMap((group) => {
    const [first, ...others] = group
    // The subject of a message is the one service in which it differs from the first.
    const subjects = others.map(({ services }) => [
      ...new Set(services.filter((name, index) => name !== first?.services[index])),
    ])
    const distinct = new Set(subjects.flat())
    const canMerge = distinct.size === others.length && subjects.every(({ length }) => length === 1)
    if (first === undefined || others.length < 2 || !canMerge) return group.map(({ text }) => text)
    const addition = `The same applies to ${nameList([...distinct], NAMES_MAX)}.`
    return first.text.replace(/\.?$/m, () => `. ${addition}`)
  })
}

/** Merges the errors that are about the same line of a file. Indented lines continue an error. */
export function groupErrors(message: string): string {
  const keys = Array.from(
    message.matchAll(/(?<=: services\.)[\w-]+/g),
    ([key]) => [key, key] as const,
  )
  const errors = message.split(/\n(?! )/)
  const byLine = Map.groupBy(errors, (text) => /^\S+:\d+: /.exec(text)?.[0] ?? Symbol(text))
  return [...byLine.values()]
    .flatMap((messages) => groupMessages(messages, new Map(keys)))
    .join('\n')
}
