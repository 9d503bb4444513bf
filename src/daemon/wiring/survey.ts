/** Lets managers read this node's links and storage. The code is loaded by the first request. */
import type { ApiComponents } from '../../api/components.ts'
import { Lazy } from '../../base/lazy.ts'
import { SURVEY_METHOD } from '../../monitoring/survey-method.ts'
import type { MeshSurvey } from '../../monitoring/survey/mesh-survey.ts'
import type { Startup } from './startup.ts'
import type { RunningNode } from './swarm.ts'

export function openSurvey(
  { options: { dataDirectory }, base: { clock } }: Startup,
  { hooks, engine: { images } }: RunningNode,
): ApiComponents['survey'] {
  let current: Lazy<MeshSurvey> | undefined
  hooks.whileMember(({ nodeId, store, mesh }, running) => {
    const survey = new Lazy(async () => {
      const module = await import('../../monitoring/survey/mesh-survey.ts')
      return new module.MeshSurvey({ nodeId, store, mesh, images, dataDirectory, clock })
    })
    mesh.handle(SURVEY_METHOD, async (request) => await (await survey.get()).answer(request))
    current = survey
    running.defer(() => void (current = undefined))
  })
  return async () => await current?.get()
}
