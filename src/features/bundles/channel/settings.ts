/** The sealed settings of a channel. */
import { redactError, redactFailedCommand } from '../../../api/access/reader-view.ts'
import { printableLine } from '../../../base/printable.ts'
import { truncate } from '../../../base/wording.ts'
import { HIDDEN } from '../../../http/callers.ts'
import { sealedContent, type SealedContent } from '../../../store/tables/secrets.ts'
import { withFileNames } from '../template/bundle-paths.ts'

const MESSAGE_LENGTH_MAX = 600

/** A shorter value is likely to occur in a message by chance, so it is masked only in quotes. */
const DISTINCT_LENGTH_MIN = 4

export interface SiteValues {
  readonly variables: Readonly<Record<string, string>>
  readonly hasEnvFile: boolean
  /** In Base64, by the secret's key or its name in the swarm. */
  readonly secrets: Readonly<Record<string, string>>
}

export interface Access {
  /** The value of the `Authorization` header. */
  readonly authorization?: string | undefined
  /** CA certificates in PEM format. */
  readonly authorities?: string | undefined
}

export interface Settings extends Access {
  readonly site: SiteValues
  readonly root?: string | undefined
}

/** `channel` must come from the decrypted store. @throws UNAVAILABLE */
export function settingsOf(channel: SealedContent): Settings {
  return JSON.parse(sealedContent(channel).toString()) as Settings
}

/** Makes an error fit for read-only users and webhooks. It may quote any value in the stack. */
export function publicText(text: string, { variables, secrets }: SiteValues): string {
  const contents = Object.values(secrets).map((data) => Buffer.from(data, 'base64').toString())
  const values = [...Object.values(variables), ...contents]
    .flatMap((value) => [value, JSON.stringify(value).slice(1, -1), ...value.split('\n')])
    .map((value) => value.trim())
    .filter((value) => value !== '')
    .toSorted((a, b) => b.length - a.length)
  const masked = values.reduce(
    (rest, value) =>
      value.length < DISTINCT_LENGTH_MIN
        ? rest.replaceAll(`"${value}"`, `"${HIDDEN}"`)
        : rest.replaceAll(value, HIDDEN),
    withFileNames(text),
  )
  const line = redactFailedCommand(redactError(masked)).replaceAll(/(?<!\s)\s*\n\s*/g, '; ')
  return truncate(printableLine(line), MESSAGE_LENGTH_MAX).toWellFormed()
}
