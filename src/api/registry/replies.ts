/**
 * Answers in the words of registries: OCI distribution-spec 1.1, "Error Codes". Clients print the
 * message of a status below 500 only.
 */
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { ErrorCode } from '../../base/errors.ts'
import type { Reply } from '../http/reply.ts'
import { HTTP_STATUS } from '../http/status.ts'

type Headers = Readonly<Record<string, string | number>>

/** Status and code of errors that mean the same everywhere. */
const REFUSALS: Partial<Record<ErrorCode, readonly [number, string]>> = {
  UNAUTHENTICATED: [401, 'UNAUTHORIZED'],
  PERMISSION_DENIED: [403, 'DENIED'],
  FAILED_PRECONDITION: [409, 'DENIED'],
  STORAGE_FULL: [413, 'DENIED'],
  OUT_OF_SEQUENCE: [416, 'BLOB_UPLOAD_INVALID'],
  RESOURCE_EXHAUSTED: [429, 'TOOMANYREQUESTS'],
  UNIMPLEMENTED: [405, 'UNSUPPORTED'],
}

/** Codes for what is not there and for what is wrong, by path; the first that fits. */
const SUBJECTS: readonly (readonly [RegExp, string, string])[] = [
  [/\/blobs\/uploads/, 'BLOB_UPLOAD_UNKNOWN', 'DIGEST_INVALID'],
  [/\/blobs\//, 'BLOB_UNKNOWN', 'DIGEST_INVALID'],
  [/^PUT .*\/manifests\//, 'MANIFEST_BLOB_UNKNOWN', 'MANIFEST_INVALID'],
  [/\/manifests\//, 'MANIFEST_UNKNOWN', 'MANIFEST_INVALID'],
  [/./, 'NAME_UNKNOWN', 'NAME_INVALID'],
]

/** The error body for any thrown value; `asked` is method and path. */
export function registryRefusal(error: unknown, asked: string, headers: Headers = {}): Reply {
  const code = isSwarmError(error) ? error.code : 'INTERNAL'
  const [, missing, wrong] = SUBJECTS.find(([form]) => form.test(asked)) ?? [
    '',
    'UNKNOWN',
    'UNKNOWN',
  ]
  const special = { NOT_FOUND: missing, INVALID_ARGUMENT: wrong } as Partial<
    Record<ErrorCode, string>
  >
  const [status, word] = REFUSALS[code] ?? [HTTP_STATUS[code], special[code] ?? 'UNKNOWN']
  return document({ errors: [{ code: word, message: errorText(error) }] }, status, headers)
}

/** A JSON body. */
export function document(value: object, status = 200, headers: Headers = {}): Reply {
  return content(Buffer.from(JSON.stringify(value)), {
    status,
    headers: { 'Content-Type': 'application/json', ...headers },
  })
}

/** A body that is in memory. */
export function content(
  bytes: Uint8Array,
  { status = 200, headers }: { readonly status?: number; readonly headers: Headers },
): Reply {
  return {
    type: 'bytes',
    status,
    headers: { 'Content-Length': bytes.length, ...headers },
    chunks: [bytes],
  }
}

/** A status that says all, with its headers. */
export function done(status: number, headers: Headers = {}): Reply {
  const length = status === 204 ? {} : { 'Content-Length': 0 }
  return { type: 'bytes', status, headers: { ...length, ...headers } }
}

/** The error for what is not there. */
export function unknown(what: string): SwarmError {
  return new SwarmError('NOT_FOUND', what)
}
