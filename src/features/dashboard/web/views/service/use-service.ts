import type { ServiceSummary } from '../../../../../api/changes/change-json.ts'
import type { ServiceJson } from '../../../../../api/services/service-json.ts'
import { useResource, type Resource } from '../../api/use-resource.ts'

/** Reads a service from a manager, with its secrets masked, and again after each update. */
export function useService(service: ServiceSummary, refreshMs?: number): Resource<ServiceJson> {
  return useResource(`/services/${service.ID}`, { version: service.SpecVersion, refreshMs })
}
