/**
 * Builds replies in the registry's format (OCI distribution-spec 1.1, "Error Codes"). Clients print
 * an error message only if the status is below 500.
 */
import { SwarmError, errorText, isSwarmError, type ErrorCode } from '../../base/errors.ts'
import type { Reply } from '../../http/reply.ts'
import { HTTP_STATUS } from '../../http/status.ts'

type Headers = Readonly<Record<string, string | number>>

/** Status and registry code for errors that do not depend on the route. */
const ERROR_CODES: Partial<Record<ErrorCode, readonly [number, string]>> = {
  UNAUTHENTICATED: [401, 'UNAUTHORIZED'],
  PERMISSION_DENIED: [403, 'DENIED'],
  FAILED_PRECONDITION: [409, 'DENIED'],
  STORAGE_FULL: [413, 'DENIED'],
  OUT_OF_SEQUENCE: [416, 'BLOB_UPLOAD_INVALID'],
  RESOURCE_EXHAUSTED: [429, 'TOOMANYREQUESTS'],
  UNIMPLEMENTED: [405, 'UNSUPPORTED'],
}

/** Registry codes for "not found" and "invalid", by request line. The first match wins. */
const CODES_BY_PATH: readonly (readonly [RegExp, string, string])[] = [
  [/\/blobs\/uploads/, 'BLOB_UPLOAD_UNKNOWN', 'DIGEST_INVALID'],
  [/\/blobs\//, 'BLOB_UNKNOWN', 'DIGEST_INVALID'],
  [/^PUT .*\/manifests\//, 'MANIFEST_BLOB_UNKNOWN', 'MANIFEST_INVALID'],
  [/\/manifests\//, 'MANIFEST_UNKNOWN', 'MANIFEST_INVALID'],
  [/./, 'NAME_UNKNOWN', 'NAME_INVALID'],
]

/** Converts any thrown value to an error body. `requestLine` is the method and path. */
export function registryErrorReply(
  error: unknown,
  requestLine: string,
  headers: Headers = {},
): Reply {
  const code = isSwarmError(error) ? error.code : 'INTERNAL'
  const [, notFoundCode, invalidCode] = CODES_BY_PATH.find(([pattern]) =>
    pattern.test(requestLine),
  ) ?? ['', 'UNKNOWN', 'UNKNOWN']
  const routeCodes = { NOT_FOUND: notFoundCode, INVALID_ARGUMENT: invalidCode } as Partial<
    Record<ErrorCode, string>
  >
  const [status, registryCode] = ERROR_CODES[code] ?? [
    HTTP_STATUS[code],
    routeCodes[code] ?? 'UNKNOWN',
  ]
  return jsonReply({ errors: [{ code: registryCode, message: errorText(error) }] }, status, headers)
}

/** Builds a reply with a JSON body. */
export function jsonReply(value: object, status = 200, headers: Headers = {}): Reply {
  return bytesReply(Buffer.from(JSON.stringify(value)), {
    status,
    headers: { 'Content-Type': 'application/json', ...headers },
  })
}

/** Builds a reply from bytes in memory. */
export function bytesReply(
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

/** Builds a reply with headers but no body. */
export function emptyReply(status: number, headers: Headers = {}): Reply {
  const length = status === 204 ? {} : { 'Content-Length': 0 }
  return { type: 'bytes', status, headers: { ...length, ...headers } }
}

export function notFound(message: string): SwarmError {
  return new SwarmError('NOT_FOUND', message)
}
