/** Reports an invalid template at its line. The daemon checks those in secrets and configs. */
import type { ServiceSpec } from '../../store/specs/spec.ts'
import {
  LITERAL_BRACES_ADVICE,
  sampleValues,
  templateProblems,
} from '../../store/specs/template-checks.ts'
import { PathError, type Path } from '../errors.ts'

/** `path` is the service's. @throws PathError */
export function checkTemplates(spec: ServiceSpec, path: Path): void {
  const container = spec.TaskTemplate.ContainerSpec
  const [problem] = templateProblems(container, sampleValues(spec))
  if (problem === undefined) return
  const message = `${problem.message}; ${LITERAL_BRACES_ADVICE}`
  if (problem.field === 'hostname') throw new PathError([...path, 'hostname'], message)
  if (problem.field === 'variable')
    throw new PathError([...path, 'environment', problem.name], message)
  const index = (container.Mounts ?? []).findIndex(({ Target }) => Target === problem.name)
  throw new PathError([...path, 'volumes', index], message)
}
