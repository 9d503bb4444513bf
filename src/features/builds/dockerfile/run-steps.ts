/**
 * Rewrites RUN in the JSON form, which can hold here-documents, with placeholders for mounts and a
 * key for the settings of its process.
 */
import { parseJsonArray } from '../../../image/archives/config-changes.ts'
import { contentOf, dockerfileError, withHereDocuments } from './instructions.ts'
import { formatEnvironment, inShell, workingDirectoryOf } from './stage-state.ts'
import type { Step } from './stages.ts'
import type { StepFiles } from './step-files.ts'

/** Where BuildKit puts a here-document that names its interpreter. */
const SCRIPT_DIRECTORY = '/dev/pipes'

/** `stageKey` covers all that can affect the files of earlier stages. @throws INVALID_ARGUMENT */
export async function rewriteRun(
  step: Step,
  files: StepFiles,
  stageKey: () => Promise<unknown>,
): Promise<string> {
  const { instruction, scope, settings } = step
  const flags = instruction.flags.filter((flag) => !/^--(?:mount=|network=default$)/.test(flag))
  flags.push(...(await mountFlags(step, files, stageKey)))
  const [document] = instruction.hereDocuments
  const isScript = document !== undefined && /^\d*<<-?\s*[^\s>|;&]+$/.test(instruction.rest)
  let script = isScript ? contentOf(document) : withHereDocuments(instruction)
  if (isScript && script.startsWith('#!')) {
    const path = files.generate(document.name, { content: script, mode: 0o755 })
    script = `${SCRIPT_DIRECTORY}/${document.name}`
    const bind = { directory: 'generated', path } as const
    flags.push(files.placeholder(['type=tmpfs'], { target: script, isWritable: false, bind }))
  }
  const command = files.command({
    args: parseJsonArray(instruction.rest) ?? inShell(script, settings),
    variables: formatEnvironment(scope.variables),
    user: settings.User ?? '',
    directory: workingDirectoryOf(settings),
  })
  return ['RUN', ...flags, JSON.stringify(command)].join(' ')
}

async function mountFlags(
  { inputs, instruction }: Step,
  files: StepFiles,
  stageKey: () => Promise<unknown>,
): Promise<string[]> {
  const flags: string[] = []
  for (const { source, mount } of inputs) {
    if (mount === undefined) continue
    if (mount.target === '/') throw dockerfileError(instruction.line, 'cannot mount over "/"')
    const planned = { target: mount.target, isWritable: mount.isWritable }
    if (mount.type !== 'bind') {
      flags.push(files.placeholder([`type=${mount.type}`, ...mount.options], planned))
    } else if (source === undefined) {
      const path = await files.context.find(mount.source)
      if (path === undefined) {
        const reason = `cannot mount "${mount.source}": not found in the build context`
        throw dockerfileError(instruction.line, reason)
      }
      const bind = { directory: 'context', path } as const
      const contents = await files.context.hash(path)
      flags.push(files.placeholder(['type=tmpfs'], { ...planned, bind }, contents))
    } else {
      const options = ['type=bind', `from=${files.nameOf(source)}`]
      const contents = source.type === 'stage' ? await stageKey() : undefined
      flags.push(files.placeholder(options, { ...planned, bind: { path: mount.source } }, contents))
    }
  }
  return flags
}
