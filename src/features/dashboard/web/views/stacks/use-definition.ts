/** Loads the current definition of a stack as the starting point of a draft. */
import { useEffect, useState } from 'preact/hooks'
import { messageOf, routePath, type Api } from '../../api/api.ts'
import { useDashboard } from '../../dashboard-context.ts'
import { EDITING_MARK, type Draft } from './draft.ts'
import { stacksOf, versionOf, type Stack } from './stacks.ts'

export interface DefinitionLoader {
  readonly isLoading: boolean
  readonly error: string | undefined
  /** Replaces the draft's file. */
  readonly load: () => void
}

/** Does nothing unless the stack exists. `isWanted` says whether to load it immediately. */
export function useDefinition(
  name: string,
  isWanted: boolean,
  onLoad: (change: Partial<Draft>) => void,
): DefinitionLoader {
  const { api, swarm } = useDashboard()
  const find = (): Stack | undefined =>
    stacksOf(swarm.state.value).find((stack) => stack.name === name)
  const [isLoading, setIsLoading] = useState(() => isWanted && find() !== undefined)
  const [error, setError] = useState<string>()
  useEffect(() => {
    if (!isLoading) return undefined
    const controller = new AbortController()
    setError(undefined)
    void fetchDraft(api, name, versionOf(find()), controller.signal)
      .then(onLoad, (failure: unknown) => setError(messageOf(failure)))
      .finally(() => setIsLoading(false))
    return () => controller.abort()
  }, [isLoading])
  return { isLoading, error, load: () => setIsLoading(true) }
}

async function fetchDraft(
  api: Api,
  name: string,
  version: string,
  signal: AbortSignal,
): Promise<Partial<Draft>> {
  const path = routePath('GET /skein/stacks/{name}/definition', { parameters: { name } })
  const [{ Content, Omitted, Compose }, { stringify }] = await Promise.all([
    api.get<NonNullable<typeof path.response>>(path, signal),
    import('./yaml-writer.ts'),
  ])
  // Version 1.1 quotes every string that some parser would read as another type.
  const text = stringify(JSON.parse(Content), { lineWidth: 0, version: '1.1' })
  const content = `${EDITING_MARK}\n${text}`
  const origin = { content, omitted: Omitted, isCompose: Compose, version }
  return { name, content, compose: Compose, origin }
}
