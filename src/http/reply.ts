/**
 * Handlers return their replies as values; only `write-reply.ts` writes to the socket. The docker
 * CLI requires the content type of an error to be exactly `application/json`, so no parameter such
 * as `charset` is added.
 */
import type { Duplex } from 'node:stream'
import { toHttpError } from './status.ts'

export interface JsonReply<Body> {
  readonly type: 'json'
  readonly status: number
  readonly body: Body
}

export type EmptyReply = { readonly type: 'empty'; readonly status: number }

export type Reply =
  | JsonReply<unknown>
  | EmptyReply
  | {
      readonly type: 'text'
      readonly status: number
      readonly text: string
      readonly headers?: Readonly<Record<string, string>>
    }
  | {
      /**
       * Sends the headers immediately and each chunk as it arrives, until the iterable ends or the
       * client disconnects.
       */
      readonly type: 'stream'
      readonly status: number
      readonly contentType: string
      readonly chunks: AsyncIterable<string | Uint8Array>
    }
  | {
      /** A body whose length is known and given in the headers. */
      readonly type: 'bytes'
      readonly status: number
      readonly headers: Readonly<Record<string, string | number>>
      /** If undefined, no body is sent, as for HEAD. */
      readonly chunks?: AsyncIterable<Uint8Array> | readonly Uint8Array[] | undefined
    }
  | {
      /** A body that is already in memory. This is cheaper than streaming it as one chunk. */
      readonly type: 'buffer'
      readonly status: number
      readonly headers: Readonly<Record<string, string>>
      readonly body: Uint8Array
    }
  | {
      /**
       * Turns the connection into a bidirectional stream. A client that requested an upgrade first
       * gets `101 UPGRADED`. Any other client gets the output as the response body, and sends its
       * input after its request.
       */
      readonly type: 'session'
      readonly contentType: string
      /** Whether the output consists of frames. */
      readonly isFramed: boolean
      /** Resolves when all output has been written. The connection is then closed. */
      readonly proxy: (connection: Duplex) => Promise<void>
    }

/** Builds a reply with a JSON body. The context supplies its type, so a stray field is an error. */
export function json<Body>(body: NoInfer<Body>, status = 200): JsonReply<Body> {
  return { type: 'json', status, body }
}

/** Builds a reply without a body. */
export function empty(status = 200): EmptyReply {
  return { type: 'empty', status }
}

/** Converts any thrown value to Docker's error body. */
export function errorReply(error: unknown): Reply {
  const { status, message } = toHttpError(error)
  return errorJson(status, message)
}

/** Builds Docker's error body with an explicit status instead of one derived from an error code. */
export function errorJson(status: number, message: string): Reply {
  return json({ message }, status)
}
