/** The service label that keeps traffic within a site. */
import type { Labels } from './spec.ts'

export const LOCALITY_LABEL = 'skein.locality'

/** `site` never leaves the caller's site. `prefer-site` does while no replica there is serving. */
export const LOCALITIES = ['site', 'prefer-site'] as const

export type Locality = (typeof LOCALITIES)[number]

/** Returns undefined if the service's traffic may go to any site. */
export function localityOf(labels: Labels | undefined): Locality | undefined {
  return LOCALITIES.find((locality) => locality === labels?.[LOCALITY_LABEL])
}
