/**
 * The bugs in Skein that the chaos test is known to hit. The run reports each occurrence, recovers
 * as an operator would, and continues. When you fix one, delete it here, and turn the place that
 * reports it into a violation.
 */
export const KNOWN_FAILURES = {
  'kept-volume-fills-disk':
    'the volume that a takeover keeps leaves no space for the next copy, so the pair has no standby',
} as const

export type KnownFailure = keyof typeof KNOWN_FAILURES
