/** Adds the settings of a Compose service that a stack file cannot express to its spec. */
import { mergePrivileges, parseSecurityOption } from '../../store/specs/security-options.ts'
import { CONTAINER_NAME_LABEL, type Placement, type ServiceSpec } from '../../store/specs/spec.ts'
import { escapeTemplate, mapMountTemplates } from '../../store/specs/task-templates.ts'
import type { Service, Stack } from '../schema.ts'
import { withoutEmpty } from '../specs/without-empty.ts'
import { tmpfsMount } from './volumes.ts'
import { dataLabel } from './data-label.ts'

/** `service` has been through `translateStack`, which checks these settings. */
export function withComposeSettings(
  spec: ServiceSpec,
  service: Service,
  stack: Stack,
): ServiceSpec {
  const { tmpfs = [], security_opt: options = [], platform } = service
  const { TaskTemplate: template } = spec
  const { Env, Hostname = '', Mounts = [], Privileges = {} } = template.ContainerSpec
  const privileges = [options].flat().flatMap((option) => parseSecurityOption(String(option)) ?? [])
  const escape = service['x-skein-templates'] === true ? String : escapeTemplate
  const mounts = [...Mounts, ...tmpfs.map(tmpfsMount)]
  const ContainerSpec = {
    ...template.ContainerSpec,
    ...withoutEmpty({
      Env: Env?.map(escape),
      Hostname: escape(Hostname),
      Mounts: mounts.map((mount) => mapMountTemplates(mount, escape)),
    }),
    Privileges: mergePrivileges([Privileges, ...privileges]),
  }
  const placement = { ...template.Placement, ...placementFor(platform) }
  const containerName = withoutEmpty({ [CONTAINER_NAME_LABEL]: service.container_name })
  const Labels = { ...spec.Labels, ...containerName, ...dataLabel(service, stack) }
  return { ...spec, Labels, TaskTemplate: { ...template, ContainerSpec, Placement: placement } }
}

/** Nodes do not emulate other processors, so a platform selects the nodes. */
function placementFor(platform: unknown): Placement {
  if (typeof platform !== 'string' || platform === 'linux') return {}
  const [OS = '', Architecture] = platform.split('/')
  return { Platforms: [Architecture ? { OS, Architecture } : { OS: 'linux', Architecture: OS }] }
}
