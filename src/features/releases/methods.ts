/** The names of the requests in `protocol.ts`, which an idle node does not load. */
export const RELEASE_METHODS = ['release.status', 'release.prepare', 'release.switch'] as const

export type ReleaseMethod = (typeof RELEASE_METHODS)[number]
