/**
 * Keeps secrets out of the text that a bundle includes. An error message can quote anything, so the
 * redactor remembers each value that an allow-list hid, and masks it in messages too.
 */
import { redactError, redactFailedCommand } from '../../../api/access/reader-view.ts'
import { HIDDEN } from '../../../http/callers.ts'
import { withoutPasswords } from '../../../store/specs/local-volume.ts'

/** A shorter value, such as `on`, is masked only after `=` or a quote, because it may be a word. */
const SHORT_LENGTH = 6

/** A message may cut a value short. This much of its beginning is masked as well. */
const PARTIAL_LENGTH = 16

const URL_PARTS = /\b([a-z][a-z\d+]{0,15}:\/\/)(?:[^\s/]*@)?([^\s/?#"']*)([/?#][^\s"']+)?/gi
/** Anything else in the place of a host may be the start of a password that has a slash. */
const HOST = /^(?:[\w.<>-]*|\[[\da-f:.]+\])(?::\d{1,5})?[.,:;)]*$/i
const SWARM_KEY = /\b(SWM[A-Z]{3}-)[\w+/=-]+/g

/** The error of a mount quotes the volume's device, and the reason may repeat it. */
const MOUNT_DEVICE = /\bvolume "[^"]*": \w+ ((?:\S*:)?\/.+?): /

export class Redactor {
  /** The placeholder of each hidden value. */
  readonly #placeholders = new Map<string, string>()
  /** The hidden values by their first characters, longest first. */
  readonly #byStart = new Map<string, string[]>()
  /** Names that the bundle shows anyway. A label that repeats one does not mask it. */
  readonly #names = new Set<string>()
  #count = 0

  /** Returns a numbered placeholder. Equal values get the same one, so they can be compared. */
  hide(value: string): string {
    if (value === '' || value === HIDDEN) return value
    const known = this.#placeholders.get(value)
    if (known !== undefined) return known
    const placeholder = `<hidden-${++this.#count}>`
    // A message may quote only the value of an argument such as `--password=VALUE`.
    const quotable = [value, ...(/^[\w.-]+=([^]+)/.exec(value)?.slice(1) ?? [])]
    const forms = quotable.flatMap((text) => [text, JSON.stringify(text).slice(1, -1)])
    for (const form of new Set(forms.filter((text) => !this.#placeholders.has(text)))) {
      this.#placeholders.set(form, placeholder)
      const start = form.slice(0, SHORT_LENGTH)
      const values = [...(this.#byStart.get(start) ?? []), form]
      this.#byStart.set(
        start,
        values.toSorted((a, b) => b.length - a.length),
      )
    }
    return placeholder
  }

  /**
   * Admits a string from an allowed field. A message is masked only when it is serialised, because
   * the value that it quotes may be hidden by a part that is collected later.
   */
  keep(text: string): string | { readonly toJSON: () => string } {
    if (!/^[\w./:@+-]*$/.test(text) || text.includes('//')) return { toJSON: () => this.mask(text) }
    this.#names.add(text)
    return maskCredentials(text)
  }

  /** Masks credentials, and the values that have been hidden so far. */
  mask(message: string): string {
    const text = redactError(message)
    let result = ''
    let index = 0
    while (index < text.length) {
      const [length, replacement] = this.#valueAt(text, index) ?? [1, text.charAt(index)]
      result += replacement
      index += length
    }
    // This comes last, because it could change a part of a value and leave the rest unrecognised.
    return maskCredentials(result)
  }

  /** Returns the length and the placeholder of the hidden value that starts at `index`. */
  #valueAt(text: string, index: number): readonly [number, string] | undefined {
    const start = text.slice(index, index + SHORT_LENGTH)
    const isQuoted = /[="'`]/.test(text.charAt(index - 1))
    const word = isQuoted ? /^[^\s"'`,;)]+/.exec(start)?.[0] : undefined
    for (const value of [start, word ?? ''].flatMap((key) => this.#byStart.get(key) ?? [])) {
      if (this.#names.has(value) || (value.length < SHORT_LENGTH && !isQuoted)) continue
      let length = 0
      while (length < value.length && value[length] === text[index + length]) length++
      if (length < Math.min(value.length, PARTIAL_LENGTH)) continue
      return [length, this.#placeholders.get(value) ?? HIDDEN]
    }
    return undefined
  }
}

/** Masks what can be recognised by its form. Of a URL, only the scheme and the host remain. */
export function maskCredentials(text: string): string {
  const device = MOUNT_DEVICE.exec(text)?.[1]
  const masked = redactFailedCommand(device === undefined ? text : text.replaceAll(device, HIDDEN))
    .replaceAll(URL_PARTS, (url, scheme: string, host: string, path?: string) => {
      if (scheme === 'unix://') return url
      if (!HOST.test(host)) return scheme + HIDDEN
      return `${scheme}${host}${path === undefined ? '' : `/${HIDDEN}`}`
    })
    .replaceAll(SWARM_KEY, `$1${HIDDEN}`)
  return withoutPasswords(masked)
}
