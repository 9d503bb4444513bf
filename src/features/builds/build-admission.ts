/** Lists the programs that a build would run, for the swarm's admission rules. */
import type { RunStep } from './interfaces.ts'
import { splitWords } from './dockerfile/instructions.ts'
import type { BuildPlan, Source } from './dockerfile/stages.ts'
import { buildTriggers } from './image-config.ts'

/** The result includes the RUN steps that ONBUILD adds, from base images and from other stages. */
export function runSteps(
  { stages }: BuildPlan,
  bases: ReadonlyMap<Source, { readonly config: Uint8Array }>,
): RunStep[] {
  return stages.flatMap(({ base, from, steps }) => {
    const config = bases.get(base)?.config
    const inherited = base.type === 'stage' ? base.stage.steps : []
    const triggers = [
      ...(config === undefined ? [] : buildTriggers(config)),
      ...inherited.flatMap(({ instruction: { keyword, rest } }) =>
        keyword === 'ONBUILD' ? rest : [],
      ),
    ]
    const triggered = triggers.map(splitWords).flatMap(([keyword = '', ...words]) => {
      const end = words.findIndex((word) => !word.startsWith('--'))
      return { keyword: keyword.toUpperCase(), line: from.line, flags: words.slice(0, end) }
    })
    return [...triggered, ...steps.map(({ instruction }) => instruction)]
      .filter(({ keyword }) => keyword === 'RUN')
      .map(({ line, flags }) => ({ field: `Dockerfile line ${line}`, flags }))
  })
}
