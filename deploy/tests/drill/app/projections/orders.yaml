projection: orders
on:
  order.placed:
    view_id: event.aggregate_id
    project:
      - when: view == null
        view: { trail: [placed] }
      - set: { trail: "= view.trail + ['placed']" }
  order.paid:
    view_id: event.aggregate_id
    project:
      - when: view == null
        view: { trail: [paid] }
      - set: { trail: "= view.trail + ['paid']" }
  order.shipped:
    view_id: event.aggregate_id
    project:
      - when: view == null
        view: { trail: [shipped] }
      - set: { trail: "= view.trail + ['shipped']" }
  order.cancelled:
    view_id: event.aggregate_id
    project:
      - when: view == null
        view: { trail: [cancelled] }
      - set: { trail: "= view.trail + ['cancelled']" }
