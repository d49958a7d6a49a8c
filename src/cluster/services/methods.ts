/** The calls for services and their members: rows of `METHODS`. */
import * as z from "zod"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import {
  memberRecordSchema,
  serviceRecordSchema,
  serviceUpdateSchema,
  settingsRequestSchema,
} from "../../model/services/service.ts"
import {
  authorField,
  idSchema as id,
  method,
  revisionAnswer,
  revisionSchema as revision,
  textSchema as text,
} from "../rpc/schemas.ts"

const serviceAnswer = z.object({ service: serviceRecordSchema, revision })
const { result, unreachable } = memberRecordSchema.shape
const memberReportSchema = z.strictObject({ serviceId: id, endpointId: id, result, unreachable })

export const SERVICE_METHODS = {
  /**
   * Creates a service. Errors: network_not_found, service_name_taken, service_invalid, selector_invalid,
   * address_invalid, address_taken, addresses_exhausted, port_taken.
   */
  createService: method({
    requires: "tenant",
    params: settingsRequestSchema.extend({
      name: text,
      networkId: id,
      fromLabels: z.literal(true).optional(),
      ...authorField,
    }),
    answer: serviceAnswer,
  }),
  /** Updates a service. Errors: service_not_found, and the errors of `createService`. */
  updateService: method({
    requires: "tenant",
    params: serviceUpdateSchema.extend({ id, ...authorField }),
    answer: serviceAnswer,
    repeatable: true,
  }),
  /** Removes a service. Errors: service_not_found. */
  removeService: method({
    requires: "admin",
    params: z.strictObject({ id, ...authorField }),
    answer: revisionAnswer,
  }),
  /**
   * Reports changed check results of service members, with one entry for each member. An omitted field keeps its value.
   * Entries for former members are ignored.
   */
  reportChecks: method({
    requires: "tenant",
    params: z.array(memberReportSchema).max(ENDPOINTS_PER_CALL_MAX),
    answer: revisionAnswer,
    repeatable: true,
    endpoints: (reports) => reports.map(({ endpointId }) => endpointId),
  }),
  /** Stops or resumes new connections to a service member. Errors: service_not_found, endpoint_not_found. */
  drainMember: method({
    requires: "admin",
    params: z.strictObject({ serviceId: id, endpointId: id, draining: z.boolean() }),
    answer: revisionAnswer,
    repeatable: true,
  }),
  /** Stops or resumes new connections to all service members on a node. Errors: node_not_found, not_member. */
  drainNode: method({
    requires: "admin",
    params: z.strictObject({ id, draining: z.boolean() }),
    answer: revisionAnswer,
    repeatable: true,
  }),
}
