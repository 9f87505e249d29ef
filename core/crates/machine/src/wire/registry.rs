//! The invariants and injected faults of the wire format.

crate::register! {
    invariants: Invariant {
        WIR_1 = "INV-WIR-1", "a subject that is built from a route parses back to the same route";
        WIR_2 = "INV-WIR-2", "an envelope that contradicts its subject is refused";
        ANS_1 = "INV-ANS-1", "an outcome is definite only if a response proves it";
    }

    faults: InjectedFault {
        RESPONSE_TIMEOUT_MEANS_REFUSED = "AnswerTimeoutMeansRefused", "a missing answer counts as a definite refusal";
        RESPONSE_ERROR_MEANS_REFUSED = "AnswerErrorMeansRefused", "every error of the broker counts as a definite refusal";
        SAGA_SIGNAL_ID_SHARED = "SagaSignalIdShared", "the id of a signal in the stream does not depend on its instance";
    }
}
