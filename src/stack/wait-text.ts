/** Says what a deployment is waiting for. */
import type { DeploymentWait } from '../store/tables/deployments.ts'

export function waitText(wait: DeploymentWait | undefined): string {
  if (wait === undefined) return 'in progress'
  return {
    dependency: `waiting for ${wait.Service}`,
    migration: `waiting for an earlier run of ${wait.Service}`,
    promotion: `waiting for the promotion of ${wait.Service}`,
    canaries: `waiting for the canaries of ${wait.Service}`,
    upload: `waiting for the files of ${wait.Service}`,
    services: 'waiting for its services',
  }[wait.For]
}
