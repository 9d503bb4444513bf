/** Checks and describes webhook URLs. A URL is a secret, so no error quotes it. */
import { SwarmError } from '../../base/errors.ts'
import type { WebhookType } from '../../store/tables/webhooks.ts'
import { HIDDEN } from '../../http/callers.ts'

const URL_LENGTH_MAX = 2_048
const ALERTMANAGER_PATH = '/api/v2/alerts'
const DISCORD_HOST = /(?:^|\.)discord(?:app)?\.com$/

/** Some services put the token in the host name, as a long first label that contains digits. */
const TOKEN_LABEL = /^(?=[^.]*\d)[a-z\d]{12,}(?=\.)/

/** @throws INVALID_ARGUMENT */
export function parseWebhookUrl(text: string): URL {
  if (text.length > URL_LENGTH_MAX) throw invalid(`is longer than ${URL_LENGTH_MAX} characters`)
  if (/[\s\p{Cc}]/u.test(text)) throw invalid('contains a space, line break or control character')
  if (!/^https?:\/\/[^/]/i.test(text)) throw invalid('must start with http:// or https://')
  const url = URL.parse(text)
  const advice = 'percent-encode special characters in a password, such as # as %23'
  if (url === null) throw invalid(`is not valid; check the host and port, and ${advice}`)
  if (text.includes('#')) throw invalid(`contains a #, which is never sent; ${advice}`)
  return url
}

/** Recognises the URLs that accept only one type of body. */
export function guessType({ hostname, pathname }: URL): WebhookType {
  if (hostname === 'hooks.slack.com' && pathname.startsWith('/services/')) return 'slack'
  if (DISCORD_HOST.test(hostname)) return pathname.endsWith('/slack') ? 'slack' : 'discord'
  if (hostname.endsWith('.webhook.office.com')) return 'teams'
  if (hostname === 'ntfy.sh') return 'ntfy'
  return pathname.endsWith(ALERTMANAGER_PATH) ? 'alertmanager' : 'json'
}

/** Returns the URL that messages are posted to. @throws INVALID_ARGUMENT */
export function endpointOf(url: URL, type: WebhookType): string {
  if (type === 'discord') {
    // Otherwise, Discord reports success even for a message that it does not save.
    const confirmed = new URL(url)
    confirmed.searchParams.set('wait', 'true')
    return confirmed.href
  }
  if (url.pathname !== '/') return url.href
  if (type === 'ntfy') throw invalid('has no ntfy topic; use the form https://HOST/TOPIC')
  return type === 'alertmanager' ? new URL(ALERTMANAGER_PATH + url.search, url).href : url.href
}

/** Returns the scheme, host and port, and hides everything else. */
export function maskUrl(text: string): string {
  const { protocol, host, pathname, search } = new URL(text)
  const rest = pathname === '/' && search === '' ? '' : `/${HIDDEN}`
  return `${protocol}//${host.replace(TOKEN_LABEL, HIDDEN)}${rest}`
}

function invalid(problem: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `the webhook URL ${problem}`)
}
