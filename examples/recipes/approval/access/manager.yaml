role: manager
signals: { review.decide: {} }
