import { expect, test } from "vitest";
import { barsOf, viewQuery } from "./viewQuery";

test("words stay one text, and narrow the whole filter", () => {
  expect(viewQuery({ words: 'a") \\', within: "title", filter: "x || y" }, "UTC")).toEqual({
    filter: 'words(title).match("a\\") \\\\") && (x || y)',
    sort: "-rank()",
  });
});

test("totals have neither a rank nor includes", () => {
  expect(viewQuery({ words: "a", within: "title", include: "client", group: "day(at)" }, "Europe/Oslo")).toEqual({
    filter: 'words(title).match("a")',
    group: "day(at)",
    time_zone: "Europe/Oslo",
  });
});

test.each([
  ["day", "2024-02-28", "2024-03-01"],
  ["week", "2025-12-22", "2026-01-05"],
  ["month", "2025-12-01", "2026-02-01"],
  ["quarter", "2025-10-01", "2026-04-01"],
  ["year", "2024-01-01", "2026-01-01"],
])("an empty %s leaves a gap", (period, ...dates) => {
  const groups = dates.map((date) => ({ key: { [`${period}(at)`]: date }, totals: { "count()": 1 } }));
  const [first, last] = barsOf(groups, "count()").get("") ?? [];
  expect(last!.position - first!.position).toBe(2);
});

test("only numbers with a period have a bar, and other keys have their own series", () => {
  const group = (city: string, day: unknown, max: unknown) => ({ key: { city, "day(at)": day }, totals: { max } });
  const day = "2026-01-01";
  const groups = [
    group("a", day, "-1.50"),
    group("b", day, 2),
    group("c", null, 1),
    group("d", day, null),
    group("e", day, day),
  ];
  expect([...barsOf(groups, "max")]).toMatchObject([
    ['city: "a"', [{ value: -1.5, text: "-1.50" }]],
    ['city: "b"', [{ value: 2 }]],
  ]);
});
