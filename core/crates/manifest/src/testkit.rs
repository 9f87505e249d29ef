//! Loads the example application `examples/shop` for the tests of the machines.

/// Defines the module `shop` in the tests of a crate of the core. It is a macro, because the example is not a part of this
/// package, and the core reads no files at run time.
#[doc(hidden)]
#[macro_export]
macro_rules! shop_fixture {
    () => {
        $crate::shop_fixture!(
            "app.yaml",
            "aggregates/order.yaml",
            "aggregates/stock.yaml",
            "projections/open_orders.yaml",
            "projections/order_summary.yaml",
            "projections/stock_level.yaml",
            "sagas/checkout.yaml",
            "effects/charge_card.yaml",
            "effects/refund_card.yaml",
            "effects/send_receipt.yaml",
            "effects/ship_parcel.yaml",
        );
    };
    ($($path:literal,)+) => {
        mod shop {
            use $crate::manifest::{App, SourceFile};

            /// The files of the example application.
            pub(crate) fn shop_files() -> Vec<SourceFile> {
                vec![$(SourceFile {
                    path: $path.to_owned(),
                    text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../examples/shop/", $path)).to_owned(),
                }),+]
            }

            /// The example application with more files, or with other versions of its files.
            pub(crate) fn shop_with(files: &[(&str, &str)]) -> App {
                let mut all = shop_files();
                for (path, text) in files {
                    all.retain(|file| file.path != *path);
                    all.push(SourceFile { path: (*path).to_owned(), text: (*text).to_owned() });
                }
                App::load(&all, &std::collections::BTreeMap::new()).unwrap_or_else(|errors| panic!("{errors:#?}"))
            }
        }
    };
}
