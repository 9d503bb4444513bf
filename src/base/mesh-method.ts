/**
 * Declarations of the methods that members call on each other, and the checks that enforce them.
 * They are here rather than in `mesh/` because `image/` and `network/` declare methods too.
 *
 * Nodes of other releases share the swarm, so a schema must accept whatever they send: a new field
 * is optional, and unknown fields are dropped.
 */
import * as z from 'zod'
import { SwarmError } from './errors.ts'

/**
 * - `members`: every member, including workers.
 * - `managers`: the nodes that are managers in the receiver's replica.
 * - `proven-managers`: the nodes that may lead (`cluster/roles/manager-proofs.ts`). Use this for a
 *   method that must work even if the receiver's replica has missed the caller's promotion.
 */
export type Callers = 'members' | 'managers' | 'proven-managers'

/** Builds a schema. It is called on first use, so an unused method takes almost no memory. */
type Schema<T> = () => z.ZodType<T>

export interface MeshMethod<Request = unknown, Response = unknown> {
  readonly name: string
  readonly callers: Callers
  readonly request: Schema<Request>
  readonly response: Schema<Response>
}

export interface MeshStream<Header = unknown> {
  readonly name: string
  readonly callers: Callers
  readonly header: Schema<Header>
}

type DeepReadonly<T> = T extends Uint8Array | string | number
  ? T
  : T extends object
    ? { readonly [Key in keyof T]: DeepReadonly<T[Key]> }
    : T

/** A body as its sender provides it, which may be read-only. */
export type Sent<T> = T | DeepReadonly<T>

export type RequestOf<M extends MeshMethod> = DeepReadonly<z.output<ReturnType<M['request']>>>
export type ResponseOf<M extends MeshMethod> = DeepReadonly<z.output<ReturnType<M['response']>>>
export type HeaderOf<S extends MeshStream> = DeepReadonly<z.output<ReturnType<S['header']>>>

/** `from` is the authenticated node ID of the caller. */
export type MethodHandler<Request, Response> = (
  request: Request,
  from: string,
) => Sent<Response> | Promise<Sent<Response>>

export interface MeshRequests<Options extends unknown[]> {
  /**
   * Sends a request to one member, opening a link first if necessary. An error thrown by the remote
   * handler arrives as the same SwarmError.
   * @throws UNAVAILABLE (unreachable), TIMED_OUT, ABORTED, PERMISSION_DENIED, INVALID_ARGUMENT (a
   * malformed request or response), or the remote handler's code
   */
  request<Request, Response>(
    nodeId: string,
    method: MeshMethod<Request, Response>,
    request: NoInfer<Sent<Request>>,
    ...options: Options
  ): Promise<Response>
  /** Registers the only handler for `method`. It gets only valid requests from allowed callers. */
  handle<Request, Response>(
    method: MeshMethod<Request, Response>,
    handler: NoInfer<MethodHandler<Request, Response>>,
  ): void
}

/** Decides whether a member is one of the given callers. */
export type ManagerCheck = (
  nodeId: string,
  callers: Exclude<Callers, 'members'>,
) => boolean | Promise<boolean>

/** Infers a method's types from its schemas. */
export function meshMethod<Request, Response>(
  method: MeshMethod<Request, Response>,
): MeshMethod<Request, Response> {
  return method
}

export function meshStream<Header>(stream: MeshStream<Header>): MeshStream<Header> {
  return stream
}

/** The schema of a body that its receiver does not read. */
export const ignored: Schema<unknown> = () => z.unknown()

export const bytes: Schema<Uint8Array> = () => z.instanceof(Uint8Array)

/** Accepts a missing value or null, and reads both as undefined. */
export function absentOr<T>(schema: z.ZodType<T>): z.ZodOptional<z.ZodType<T | undefined>> {
  return schema
    .nullable()
    .transform((value) => value ?? undefined)
    .optional()
}

/**
 * A list without a maximum length. `z.array` stops at an item of the wrong type, but collects every
 * item that is out of range, which can overflow the stack. A pipe makes any issue stop it.
 */
export function unboundedList<T>(item: z.ZodType<T>): z.ZodType<T[]> {
  return z.array(item.pipe(z.custom<T>()))
}

/** Otherwise a list of a million invalid items would produce a million issues. */
const FIRST_ISSUE_ONLY: z.core.ParseContextInternal<z.core.$ZodIssue> = { abortEarly: true }

const builtSchemas = new WeakMap<Schema<unknown>, z.ZodType>()

/** @throws INVALID_ARGUMENT */
export function parseBody<T>(schema: Schema<T>, body: unknown, subject: string): T {
  const built = builtSchemas.get(schema) ?? schema()
  builtSchemas.set(schema, built)
  const result = built.safeParse(body, FIRST_ISSUE_ONLY)
  if (result.success) return result.data as T
  const { path = [], message = '' } = result.error.issues[0] ?? {}
  const location = path.length === 0 ? '' : ` at ${path.join('.')}`
  throw new SwarmError('INVALID_ARGUMENT', `${subject} is malformed${location} (${message})`)
}

/**
 * Wraps a handler so that it runs only for an allowed caller and a valid body. Unless the caller
 * has to be asked for a proof, the handler starts synchronously, so requests keep their order.
 */
export function guarded<Body, Caller extends string | { readonly nodeId: string }, Result>(
  method: MeshMethod<Body> | MeshStream<Body>,
  isManager: ManagerCheck,
  handler: (body: Body, caller: Caller) => Result | Promise<Result>,
): (body: unknown, caller: Caller) => Promise<Result> {
  const { name, callers } = method
  const schema = 'request' in method ? method.request : method.header
  return async (body, caller) => {
    const from = typeof caller === 'string' ? caller : caller.nodeId
    const isAllowed = callers === 'members' || isManager(from, callers)
    if (isAllowed !== true && !(await isAllowed)) {
      throw new SwarmError('PERMISSION_DENIED', `node ${from} is not a manager`)
    }
    return await handler(parseBody(schema, body, `${name}: the request`), caller)
  }
}
