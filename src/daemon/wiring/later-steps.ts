/** The start-up steps that follow the engine. They are loaded while the test container runs. */
import type { AnyFeature } from '../feature.ts'
import * as featureList from '../features.ts'

export { watchResolverFile } from '../../runtime/resolver-watch.ts'
export { buildApiComponents, openApi } from './api.ts'
export { yieldAtShutdown } from './standbys.ts'
export { openSwarm, resumeSwarm } from './swarm.ts'

export const FEATURES: readonly AnyFeature[] = Object.values(featureList)
