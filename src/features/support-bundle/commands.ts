import type { CliFeature } from '../../cli/feature.ts'

export const supportBundle: CliFeature = {}
