/** Schemas of fields that many requests and records have. */
import { z } from "zod"
import { PORT_MAX } from "../base/limits.ts"

export const idSchema = z.string().min(1).max(64)
export const portSchema = z.int().min(1).max(PORT_MAX)
export const ipSchema = z.union([z.ipv4(), z.ipv6()])
