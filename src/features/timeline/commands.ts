import type { CliFeature } from '../../cli/feature.ts'

export const timeline: CliFeature = {}
