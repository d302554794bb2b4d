//! Each loop keeps its own variable, whenever it is evaluated.

use coffer_lang::cel::environment::Environment;
use coffer_lang::cel::libraries;
use coffer_lang::cel::program::Budget;
use coffer_lang::cel::value::Value;

#[test]
fn the_loops_in_the_receiver_of_a_macro_do_not_overwrite_the_variables_of_its_body() {
    let environment = Environment::new(libraries::kubernetes(), libraries::costs::KUBERNETES);
    let receiver = "optional.of([[1, 2]].map(group, group.map(item, item)))";
    for (body, expected) in [
        ("optMap(groups, [9, 1].all(key, groups.exists(group, key in group)))", false),
        ("optMap(groups, [2, 1].all(key, groups.exists(group, key in group)))", true),
        ("optFlatMap(groups, optional.of([9].exists(key, groups.exists(group, key in group))))", false),
    ] {
        let program = environment.check(&format!("{receiver}.{body}.value()")).unwrap().program().unwrap();
        let result = program.evaluate(&[], Budget::default()).result.unwrap();
        assert!(matches!(result, Value::Bool(found) if found == expected), "{body}");
    }
}
