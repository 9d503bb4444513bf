import type { Feature } from '../../daemon/feature.ts'

export const timeline: Feature = {}
