/** Checks a request to follow a channel, and merges it with the settings that are stored. */
import { posix } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { invalidArgument, preconditionError } from '../../../base/errors.ts'
import { NS_PER_MS } from '../../../base/numbers.ts'
import { parseCron } from '../../../formats/cron.ts'
import { parseCertificates } from '../../../image/registry/transport/certificates.ts'
import { TIMEOUT_DEFAULT_MS } from '../../../stack/progress/progress-timeout.ts'
import { cronExpression } from '../../../store/specs/job-schedule.ts'
import { channelId, type Channel, type ChannelSpec } from '../../../store/tables/channels.ts'
import { sealedContent, unsealed, type SealedContent } from '../../../store/tables/secrets.ts'
import { TRUST_REPOSITORY_ID } from '../../../store/tables/trust.ts'
import type { Draft } from '../../../store/transactions/transaction.ts'
import type { StoreView } from '../../../store/view.ts'
import type { FollowRequest } from '../api-types.ts'
import { INDEX_NAME } from './channel-index.ts'
import { settingsOf, type Access, type Settings } from './settings.ts'

/**
 * Every change of a channel's status writes its sealed settings to the log again.
 * @limit bundles Variables, secrets and credentials of a channel.
 */
const SETTINGS_BYTES_MAX = 512 * 1024

const DEFAULTS = {
  Schedule: '*/15 * * * *',
  Timezone: 'UTC',
  MaxSizeBytes: 8 * 1024 ** 3,
  AlertAfterMs: 24 * 3_600_000,
  TimeoutMs: TIMEOUT_DEFAULT_MS,
  Prune: false,
  SkipRelease: false,
  Paused: false,
}

const NO_SETTINGS: Settings = { site: { variables: {}, hasEnvFile: false, secrets: {} } }

const NEW_CHANNEL = {
  revision: 0,
  request: { serial: 0, isDownloadOnly: false },
  status: { answered: 0, revision: 0, failed: [] },
}

/** Returns the directory of a channel. Errors do not quote a URL, which may have a password. */
export function parseLocation(text: string): string {
  const location = text.endsWith(`/${INDEX_NAME}`) ? text.slice(0, -INDEX_NAME.length) : text
  if (/\p{Cc}/u.test(location)) throw invalidArgument('the channel contains a control character')
  if (location.startsWith('/')) return posix.resolve(location)
  const url = URL.parse(location)
  if (url === null || !['http:', 'https:'].includes(url.protocol))
    throw invalidArgument('the channel must be an http:// or https:// URL, or an absolute path')
  if (`${url.username}${url.password}${url.search}${url.hash}` !== '') {
    throw invalidArgument(
      "the channel's URL is not secret, so it cannot have credentials, a query or a fragment; " +
        'use --credentials-file or --token-file',
    )
  }
  return `${url.origin}${url.pathname.replace(/(?<!\/)\/*$/, '/')}`
}

export function accessOf({ Source, Authorization, CA }: FollowRequest): Access {
  if (Source.startsWith('/') && (Authorization ?? CA) !== undefined)
    throw invalidArgument('a channel that is a path needs no credentials or CA')
  if (CA === undefined) return { authorization: Authorization }
  if (!Source.startsWith('https:')) throw invalidArgument('--ca-file needs an https:// URL')
  return { authorization: Authorization, authorities: parseCertificates('--ca-file', CA).join('') }
}

/** What the request leaves out keeps its value. */
export function followedChannel(
  existing: Channel | undefined,
  name: string,
  body: FollowRequest,
): Draft<Channel> {
  const spec = specOf({ ...DEFAULTS, ...existing?.spec, Name: name, Source: body.Source }, body)
  const before = existing && settingsOf(existing)
  const isSameOrigin = originOf(existing?.spec.Source ?? '') === originOf(body.Source)
  const kept = before ?? NO_SETTINGS
  const settings = settingsWith(isSameOrigin ? kept : { site: kept.site, root: kept.root }, body)
  const content = Buffer.from(JSON.stringify(settings))
  if (content.length > SETTINGS_BYTES_MAX) {
    const advice = 'create large secrets with skein secret create'
    throw invalidArgument(
      `the variables and secrets exceed ${SETTINGS_BYTES_MAX / 1024} KiB; ${advice}`,
    )
  }
  const { revision, request, status } = existing ?? NEW_CHANNEL
  const isSame =
    isDeepStrictEqual(before?.site, settings.site) && deploysAlike(spec, existing?.spec)
  return {
    id: channelId(name),
    spec,
    ...sealOf(existing, content),
    revision: isSame ? revision : revision + 1,
    request: spec.Paused
      ? request
      : { serial: request.serial + 1, isDownloadOnly: body.DownloadOnly === true },
    status: isSame ? status : { ...status, failed: [] },
  }
}

/** Unchanged settings keep their ciphertext, so the audit log does not list them as changed. */
function sealOf(existing: Channel | undefined, content: Buffer): SealedContent {
  if (existing === undefined || !content.equals(sealedContent(existing))) return unsealed(content)
  return { ...unsealed(content), keyId: existing.keyId, box: existing.box }
}

function deploysAlike(a: ChannelSpec, b: ChannelSpec | undefined): boolean {
  return a.Prune === b?.Prune && a.SkipRelease === b.SkipRelease
}

function originOf(location: string): string | undefined {
  return URL.parse(location)?.origin
}

function milliseconds(ns: number | undefined): number | undefined {
  return ns && Math.ceil(ns / NS_PER_MS)
}

function specOf(before: ChannelSpec, body: FollowRequest): ChannelSpec {
  const spec = {
    ...before,
    Schedule: cronExpression(body.Schedule ?? before.Schedule),
    Timezone: body.Timezone ?? before.Timezone,
    MaxSizeBytes: body.MaxSize ?? before.MaxSizeBytes,
    AlertAfterMs: milliseconds(body.AlertAfter) ?? before.AlertAfterMs,
    TimeoutMs: milliseconds(body.Timeout) ?? before.TimeoutMs,
    Prune: body.Prune ?? before.Prune,
    SkipRelease: body.SkipRelease ?? before.SkipRelease,
  }
  const next = parseCron({ expression: spec.Schedule, timezone: spec.Timezone })
  if (typeof next !== 'string') return spec
  throw invalidArgument(
    `the schedule "${spec.Schedule}" in time zone ${spec.Timezone} is invalid: ${next}. Give a ` +
      'cron expression such as "*/10 2-4 * * *", and a zone such as Europe/Oslo',
  )
}

function settingsWith(before: Settings, body: FollowRequest): Settings {
  const { site } = before
  const { authorization = before.authorization, authorities = before.authorities } = accessOf(body)
  const isReplaced = body.ReplaceVariables === true
  return {
    authorization,
    authorities,
    root: body.Root ?? before.root,
    site: {
      variables: { ...(!isReplaced && site.variables), ...body.Variables },
      hasEnvFile: isReplaced || site.hasEnvFile,
      secrets: { ...site.secrets, ...body.Secrets },
    },
  }
}

/** Refuses settings with which every bundle would be refused. */
export async function assertVerifiable(store: StoreView, channel: Draft<Channel>): Promise<void> {
  const { root } = settingsOf(channel)
  const roots = store.get('trust', TRUST_REPOSITORY_ID)?.files.roots
  if (root === undefined) {
    if (roots !== undefined) return
    throw preconditionError(
      "the swarm has no trust repository. Get root.json from the bundles' signer, and add: " +
        '--root root.json',
    )
  }
  const { isSameChain } = await import('../../../trust/tuf/bundles.ts')
  if (roots !== undefined && !isSameChain(roots, root))
    throw preconditionError('the swarm already trusts a different root; leave out --root')
}
