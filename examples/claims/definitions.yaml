# An aggregate cannot read another one, so the settings of insurers are constants. A new insurer needs a deployment.
insurers:
  acme: { four_eyes_above: "5000.00", zone: Europe/Berlin, holidays: ["2026-04-03", "2026-04-06", "2026-12-25"] }
  globex: { four_eyes_above: "1000.00", zone: Europe/London, holidays: ["2026-04-03", "2026-12-25", "2026-12-28"] }
rounds_max: 30
is_business_day(t, insurer): t.getDayOfWeek(insurer.zone) in [1, 2, 3, 4, 5] && !(t.date(insurer.zone) in insurer.holidays)
business_days_after(t, n, insurer): lists.range(n * 2 + 10).map(i, t.addDays(i + 1, insurer.zone)).filter(d, is_business_day(d, insurer))[n - 1]
