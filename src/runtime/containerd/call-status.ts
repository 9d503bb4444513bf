/** The status codes of gRPC, which ttrpc also uses, as errors. */
import { SwarmError, isSwarmError, type ErrorCode } from '../../base/errors.ts'

const ERROR_BY_STATUS: Readonly<Record<number, ErrorCode>> = {
  5: 'NOT_FOUND',
  6: 'ALREADY_EXISTS',
  9: 'FAILED_PRECONDITION',
  14: 'UNAVAILABLE',
}

export function statusError(status: number, message: string): SwarmError {
  // containerd appends the name of the status to its messages.
  const reason = message.replace(/(?:: unknown)+$/, '')
  return new SwarmError(ERROR_BY_STATUS[status] ?? 'RUNTIME_FAILED', reason)
}

/** The errors of a call that got no answer. */
export const UNREACHABLE: readonly ErrorCode[] = ['UNAVAILABLE', 'TIMED_OUT']

export function hasCode(error: unknown, codes: readonly ErrorCode[]): boolean {
  return codes.some((code) => isSwarmError(error, code))
}

/** Resolves with undefined if the call fails with one of the codes. */
export async function tolerating<Result>(
  codes: readonly ErrorCode[],
  call: Promise<Result>,
): Promise<Result | undefined> {
  try {
    return await call
  } catch (error) {
    if (hasCode(error, codes)) return undefined
    throw error
  }
}
