/** Translates the limits, namespaces and security options of a Compose service. */
import { isSwarmError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import {
  CPUSET_LABEL,
  CPU_SHARES_LABEL,
  HOST_NAMESPACES,
  HOST_NAMESPACES_LABEL,
  SYSTEM_PATHS_LABEL,
} from '../../store/specs/kernel-options.ts'
import { parseSecurityOption } from '../../store/specs/security-options.ts'
import type { FileAccess } from '../file-access.ts'
import { absolutePath, type PathScope } from '../specs/resolve-content.ts'
import { withoutEmpty } from '../specs/without-empty.ts'
import type { ComposeService, Report } from './settings.ts'

export interface FileScope extends PathScope {
  readonly access: FileAccess
}

const CPU_PERIOD_DEFAULT_US = 100_000
const UNCONFINED_PATHS = /^systempaths[=:]unconfined$/

/** Moves `mem_limit` and its siblings to `deploy.resources`. Zero and -1 mean no limit. */
export function withLimits(service: ComposeService, report: Report): ComposeService {
  const { cpu_quota: quota = 0, cpu_period: period, deploy = {} } = service
  const { limits = {}, reservations = {} } = deploy.resources ?? {}
  const choose = <T extends string | number>(key: string, value?: T, other?: T): T | undefined => {
    if (!(Number(value) > 0)) return other
    if (Number(other) > 0 && Number(other) !== Number(value)) {
      report.refuse([key], `conflicts with another setting of this limit (${other}); remove one`)
    }
    return value
  }
  const share = (quota / (period || CPU_PERIOD_DEFAULT_US)).toFixed(6)
  const chosen = withoutUndefined({
    cpus: choose('cpu_quota', share, choose('cpus', service.cpus, limits.cpus)),
    memory: choose('mem_limit', service.mem_limit, limits.memory),
    pids: choose('pids_limit', service.pids_limit, limits.pids),
  })
  const memory = choose('mem_reservation', service.mem_reservation, reservations.memory)
  const resources = {
    ...deploy.resources,
    ...(Object.keys(chosen).length > 0 && { limits: chosen }),
    ...(memory !== undefined && { reservations: { ...reservations, memory } }),
  }
  return { ...service, deploy: { ...deploy, resources } }
}

export function withKernelSettings(service: ComposeService): ComposeService {
  const { deploy, domainname, sysctls, security_opt: options = [] } = service
  const labels = withoutEmpty({
    [HOST_NAMESPACES_LABEL]: HOST_NAMESPACES.filter((kind) => service[kind] === 'host').join(','),
    [SYSTEM_PATHS_LABEL]: options.some((text) => UNCONFINED_PATHS.test(text)) ? 'unconfined' : '',
    [CPU_SHARES_LABEL]: String(service.cpu_shares || ''),
    [CPUSET_LABEL]: service.cpuset,
  })
  const hasDomain = domainname !== undefined && service.uts !== 'host'
  return {
    ...service,
    ...(hasDomain && { sysctls: { 'kernel.domainname': domainname, ...sysctls } }),
    deploy: { ...deploy, labels: { ...labels, ...deploy?.labels } },
  }
}

/** Checks `security_opt`, and replaces the path of a seccomp profile with the profile. */
export function withSecurityOptions(
  service: ComposeService,
  scope: FileScope,
  report: Report,
): ComposeService {
  const options = service.security_opt?.flatMap((option, index) => {
    const path = ['security_opt', index]
    const file = /^seccomp[=:](?!unconfined$|builtin$)(.*)/.exec(option)?.[1]
    if (file === undefined) {
      // The table of keys refuses other AppArmor profiles.
      const isKnown = /^apparmor[=:]/.test(option) || UNCONFINED_PATHS.test(option)
      if (isKnown || parseSecurityOption(option) !== undefined) return option
      const known = 'no-new-privileges, seccomp, apparmor, label or systempaths=unconfined'
      report.refuse(path, `"${option}" is not supported; use ${known}`)
      return []
    }
    try {
      return `seccomp=${JSON.stringify(JSON.parse(scope.access.readText(absolutePath(file, scope))))}`
    } catch (error) {
      if (error instanceof SyntaxError) report.refuse(path, `${file} is not valid JSON`)
      else if (isSwarmError(error)) report.refuse(path, error.message)
      else throw error
      return []
    }
  })
  return options === undefined ? service : { ...service, security_opt: options }
}
