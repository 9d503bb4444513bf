/**
 * The protocols through which an API client that is not a member uses the mesh port. The mesh only
 * passes on their streams (docs/internals/features.md#deploy-keys).
 */
import type { StreamHandler } from '../transport/host.ts'

/** One stream that authenticates the connection, and then carries its heartbeats. */
export const LOGIN_PROTOCOL = '/skein/login/1'
/** One stream for each HTTP connection to the API. */
export const API_PROTOCOL = '/skein/api/1'
/** Maximum number of open API streams on a connection. Further ones are reset. */
export const API_STREAMS_MAX = 128

/** The handlers must authenticate the peer themselves. */
export interface ClientHandlers {
  readonly onLogin: StreamHandler
  readonly onApi: StreamHandler
}
